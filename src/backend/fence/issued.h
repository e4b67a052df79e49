/*-------------------------------------------------------------------------
 *
 * issued.h
 *	  Find out whether the coordinator has issued a token.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ISSUED_H
#define ZKL_ISSUED_H

/*
 * Returns a value that the coordinator's counter has reached. It is below the token only if that
 * token was never issued. Raises ZK003 if the coordinator does not answer in time. The library must
 * be preloaded. "resource" is for the message.
 */
extern int64 zkl_issued_up_to(const char *resource, int64 token);

#endif							/* ZKL_ISSUED_H */
