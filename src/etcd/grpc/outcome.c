/*-------------------------------------------------------------------------
 *
 * outcome.c
 *	  What became of a call to etcd: executed, not executed, or nobody knows.
 *
 * Texts are etcd's own (rpctypes/error.go), the same from 3.4 to 3.7. Where a code has
 * several meanings only they tell.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/grpc/outcome.h"

#include <string.h>

ZklEtcdOutcome
zkl_etcd_outcome_of_status(int code, const char *text, int messages)
{
	/* what has given an answer has done something */
	if (code != ZKL_ETCD_CODE_OK && messages > 0)
		return ZKL_ETCD_UNKNOWN;
	/* etcd checks the token before it executes a request */
	if (zkl_etcd_wants_token(code, text))
		return ZKL_ETCD_NOT_EXECUTED;
	switch (code)
	{
		case ZKL_ETCD_CODE_OK:
			return messages == 1 ? ZKL_ETCD_DONE : ZKL_ETCD_UNKNOWN;
		case ZKL_ETCD_CODE_NOT_FOUND:
			return strstr(text, "requested lease not found") != NULL ? ZKL_ETCD_LEASE_GONE :
				ZKL_ETCD_NOT_EXECUTED;
		case ZKL_ETCD_CODE_EXHAUSTED:
			/* an answer that is too large comes behind what was done */
			return strstr(text, "database space exceeded") != NULL ? ZKL_ETCD_NOSPACE :
				strstr(text, "too many requests") != NULL ? ZKL_ETCD_NOT_EXECUTED :
				ZKL_ETCD_UNKNOWN;
		case ZKL_ETCD_CODE_INVALID_ARGUMENT:
		case ZKL_ETCD_CODE_DENIED:
		case ZKL_ETCD_CODE_PRECONDITION:
		case ZKL_ETCD_CODE_UNIMPLEMENTED:
		case ZKL_ETCD_CODE_UNAUTHENTICATED:
			return ZKL_ETCD_NOT_EXECUTED;
		default:
			return ZKL_ETCD_UNKNOWN;
	}
}

ZklEtcdOutcome
zkl_etcd_outcome_of_reset(uint32_t error_code)
{
	return error_code == ZKL_ETCD_REFUSED_STREAM ? ZKL_ETCD_NOT_EXECUTED : ZKL_ETCD_UNKNOWN;
}

bool
zkl_etcd_is_final(int code, const char *text)
{
	if (zkl_etcd_wants_token(code, text) || zkl_etcd_wrong_member(code, text))
		return false;
	if (code == ZKL_ETCD_CODE_EXHAUSTED)
		return strstr(text, "too many requests") == NULL;
	return code > ZKL_ETCD_CODE_OK;
}

bool
zkl_etcd_is_learner(const char *text)
{
	return strstr(text, "not supported for learner") != NULL;
}

bool
zkl_etcd_wrong_member(int code, const char *text)
{
	/* a learner says UNAVAILABLE up to 3.5, and PRECONDITION from 3.6 on */
	if (code == ZKL_ETCD_CODE_UNAVAILABLE || code == ZKL_ETCD_CODE_PRECONDITION)
		return zkl_etcd_is_learner(text) || strstr(text, "not capable") != NULL;
	return false;
}

bool
zkl_etcd_wants_token(int code, const char *text)
{
	/* Older versions pass errors of their auth package on without a code. */
	if (code == ZKL_ETCD_CODE_UNKNOWN)
		return strcmp(text, "auth: revision in header is old") == 0 ||
			strcmp(text, "auth: invalid auth token") == 0 ||
			strcmp(text, "auth: user name is empty") == 0;
	return code == ZKL_ETCD_CODE_UNAUTHENTICATED ||
		(code == ZKL_ETCD_CODE_INVALID_ARGUMENT &&
		 (strstr(text, "user name is empty") != NULL ||
		  strstr(text, "revision of auth store is old") != NULL));
}

bool
zkl_etcd_wrong_password(const char *text)
{
	return strstr(text, "authentication failed") != NULL;
}

bool
zkl_etcd_needs_no_login(const char *text)
{
	return strstr(text, "authentication is not enabled") != NULL;
}

bool
zkl_etcd_is_denied(int code, const char *text)
{
	return code == ZKL_ETCD_CODE_DENIED || strstr(text, "permission denied") != NULL;
}

bool
zkl_etcd_is_nospace_alarm(const char *text)
{
	return strstr(text, "NOSPACE") != NULL;
}

bool
zkl_etcd_too_large(int code, const char *text)
{
	return code == ZKL_ETCD_CODE_INVALID_ARGUMENT &&
		(strstr(text, "too many operations") != NULL || strstr(text, "request is too large") != NULL);
}

bool
zkl_etcd_too_long(ZklEtcdOutcome outcome, int code)
{
	return outcome == ZKL_ETCD_UNKNOWN && code == ZKL_ETCD_CODE_EXHAUSTED;
}

const char *
zkl_etcd_stranger(const uint8_t *bytes, size_t len)
{
	if (len >= 5 && memcmp(bytes, "HTTP/", 5) == 0)
		return "a server that speaks HTTP/1";
	/* TLS: an alert, or a handshake */
	if (len >= 2 && (bytes[0] == 0x15 || bytes[0] == 0x16) && bytes[1] == 0x03)
		return "a server that expects TLS (etcds://)";
	return NULL;
}
