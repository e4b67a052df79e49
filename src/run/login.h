/*-------------------------------------------------------------------------
 *
 * login.h
 *	  Tell a refused login from a server that is unavailable.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_LOGIN_H
#define ZKL_RUN_LOGIN_H

#include <libpq-fe.h>

/*
 * Connects like PQconnectdbParams(). Sets *refused if the last host has refused the login for a reason
 * that only an administrator can remove, such as a wrong password. It is false if that is not certain.
 */
extern PGconn * login_connect(const char *const *keywords, const char *const *values, bool *refused);

#endif							/* ZKL_RUN_LOGIN_H */
