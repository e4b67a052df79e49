/*-------------------------------------------------------------------------
 *
 * outcome.h
 *	  What became of a call to etcd: executed, not executed, or nobody knows.
 *
 * A lock lives by that difference, so it is drawn in one place. gRPC's status tells:
 *
 *		0					executed, if a whole message came with it
 *		3 5 7 9 12 16		refused by etcd before it did anything
 *		8					the same if the text says "too many requests"; NOSPACE if it says
 *							that the database is full; otherwise unknown
 *		2					the same, if the text is a refusal of the token
 *		everything else		unknown: 2, 4, 13 and 14 are also said of what was handed
 *							to the log and may be executed yet
 *
 * NOSPACE does not prove that a write was not executed. etcd checks its quota when a request
 * arrives and again when it applies it, and the second time it executes the request before it
 * returns the error (quotaApplierV3). Either way the request is never executed after the answer,
 * so a linearizable read shows the outcome without a fence.
 *
 * A stream that ends without a status is unknown as well, except where HTTP/2 itself says
 * that nobody has looked at it: REFUSED_STREAM, or a number above the one that GOAWAY names.
 *
 * Pure: no I/O, no includes but our own.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_OUTCOME_H
#define ZKL_ETCD_OUTCOME_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef enum ZklEtcdOutcome
{
	ZKL_ETCD_DONE,				/* answered */
	ZKL_ETCD_NOT_EXECUTED,		/* and never will be */
	ZKL_ETCD_NOSPACE,			/* the database is full: possibly executed,
								 * but not later */
	ZKL_ETCD_LEASE_GONE,		/* not executed: there is no such lease */
	ZKL_ETCD_UNKNOWN			/* it may have happened, or may happen yet */
} ZklEtcdOutcome;

/* gRPC's codes that etcd gives a meaning to. -1 stands for: there was none. */
#define ZKL_ETCD_CODE_NONE				(-1)
#define ZKL_ETCD_CODE_OK				0
#define ZKL_ETCD_CODE_UNKNOWN			2
#define ZKL_ETCD_CODE_INVALID_ARGUMENT	3
#define ZKL_ETCD_CODE_NOT_FOUND			5
#define ZKL_ETCD_CODE_DENIED			7
#define ZKL_ETCD_CODE_EXHAUSTED			8
#define ZKL_ETCD_CODE_PRECONDITION		9
#define ZKL_ETCD_CODE_OUT_OF_RANGE		11	/* a revision that was compacted */
#define ZKL_ETCD_CODE_UNIMPLEMENTED		12
#define ZKL_ETCD_CODE_UNAVAILABLE		14
#define ZKL_ETCD_CODE_UNAUTHENTICATED	16

/* HTTP/2's error code for a stream that nobody has looked at. */
#define ZKL_ETCD_REFUSED_STREAM			7

/* Of a status and its text. "messages": how many whole ones came. */
extern ZklEtcdOutcome zkl_etcd_outcome_of_status(int code, const char *text, int messages);

/* Of a stream that ended without one, with HTTP/2's error code. */
extern ZklEtcdOutcome zkl_etcd_outcome_of_reset(uint32_t error_code);

/*
 * Not executed: will the same be refused again? Else it is worth to be sent again, after
 * a while, or with another token.
 */
extern bool zkl_etcd_is_final(int code, const char *text);

/* Was the answer too long? By itself the call, if it only reads, would end so again. */
extern bool zkl_etcd_too_long(ZklEtcdOutcome outcome, int code);

/*
 * Does this member refuse what another member would accept? It is a learner, or does not know the
 * cluster's version yet.
 */
extern bool zkl_etcd_wrong_member(int code, const char *text);
extern bool zkl_etcd_is_learner(const char *text);

/* Another token is wanted: ours is not known, too old, or there is none. */
extern bool zkl_etcd_wants_token(int code, const char *text);

/* Name or password are wrong: no other token will help. */
extern bool zkl_etcd_wrong_password(const char *text);

/* Was a login refused because authentication is disabled? */
extern bool zkl_etcd_needs_no_login(const char *text);

/* Does the user lack the permission? Some versions say so without the status code. */
extern bool zkl_etcd_is_denied(int code, const char *text);

/* Is this entry of a member's status the alarm of a full database? */
extern bool zkl_etcd_is_nospace_alarm(const char *text);

/* Does the transaction exceed the member's --max-txn-ops or --max-request-bytes? */
extern bool zkl_etcd_too_large(int code, const char *text);

/*
 * What answers at a port, where it is no etcd: a sentence's end for people ("%s answers"),
 * or NULL if that cannot be told from these first bytes.
 */
extern const char *zkl_etcd_stranger(const uint8_t *bytes, size_t len);

#endif							/* ZKL_ETCD_OUTCOME_H */
