/*-------------------------------------------------------------------------
 *
 * failure.h
 *	  Why a relayed connection ended.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_FAILURE_H
#define ZKL_RELAY_FAILURE_H

#include <stdarg.h>
#include <stdio.h>

#include "common/trouble.h"

#define ZKL_FAILURE_SIZE	256

/* Starts as all zeroes. */
typedef struct ZklFailure
{
	ZklTrouble	cause;
	bool		closed;			/* the server closed the connection, and gave
								 * no reason */
	bool		superseded;		/* a later connection has succeeded */
	bool		has_waited;		/* so the next attempt needs no pause */
	bool		in_advance;		/* no connection has failed: a ticket could
								 * not be obtained for a later one */
	char		text[ZKL_FAILURE_SIZE]; /* "" = no failure; never has a secret */
} ZklFailure;

/* Record a failure, unless there is one already. Always returns false. */
__attribute__((format(printf, 3, 4)))
static inline bool
zkl_fail(ZklFailure *failure, ZklTrouble cause, const char *format, ...)
{
	va_list		args;

	if (failure->text[0] != '\0')
		return false;
	failure->cause = cause;
	va_start(args, format);
	vsnprintf(failure->text, sizeof(failure->text), format, args);
	va_end(args);
	return false;
}

#endif							/* ZKL_RELAY_FAILURE_H */
