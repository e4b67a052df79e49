/*-------------------------------------------------------------------------
 *
 * refusal.h
 *	  Recognize a refused login in libpq's message.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_REFUSAL_H
#define ZKL_RUN_REFUSAL_H

/*
 * Does the verbose message of a failed connection show that the last host has refused the login, for a
 * reason that only an administrator can remove? The result is false if that is not certain.
 */
extern bool is_refusal(const char *message);

#endif							/* ZKL_RUN_REFUSAL_H */
