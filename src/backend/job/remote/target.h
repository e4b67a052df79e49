/*-------------------------------------------------------------------------
 *
 * target.h
 *	  Talk to a target through its imported view zk_fence_remote.
 *
 * A target is the database that a job writes to. It is identified by the OID of the foreign table.
 * The functions that follow zkl_target_check() require an SPI connection, and run as the current user.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_TARGET_H
#define ZKL_TARGET_H

#include "datatype/timestamp.h"

#include "backend/job/route.h"

/* A job's last tick, from a row of zk_fence_remote. There, "passed" is true if a reset has cleared the tick. */
#define ZKL_TARGET_PROGRESS		"CASE WHEN passed THEN '-infinity'::pg_catalog.timestamptz ELSE tick END"

/* For an error context callback while a token is presented. Explains a wait that has timed out. */
extern void zkl_target_explain_wait(const char *resource);

/* Raises 55000, because the remote transaction that is about to commit lacks the tick that it has taken. */
extern void zkl_target_raise_missing_tick(const char *job, TimestampTz tick);

/* Locks the foreign table. Raises 42809 unless postgres_fdw has imported it from zk_fence_remote. */
extern void zkl_target_check(Oid target);

/* Returns the name of one of zklock's functions in the target, with its schema unless that is public. */
extern const char *zkl_target_function_name(Oid target, const char *function);

/* Sets *tick, to DT_NOBEGIN if there is none, and returns the kind of row. This fixes the remote snapshot. */
extern ZklTargetRow zkl_target_last_tick(Oid target, const char *resource, TimestampTz *tick);

/*
 * Presents the token in the remote transaction, and takes the tick unless that is NULL. Returns
 * false if that tick or a later one is already recorded. fence/takeover.c explains "is_bound".
 */
[[nodiscard]]
extern bool zkl_target_present(Oid target, const char *resource, int64 token, const TimestampTz *tick, bool is_bound);

/* Presents the token once more. Returns false if the remote transaction did not have it yet. */
[[nodiscard]]
extern bool zkl_target_present_again(Oid target, const char *resource, int64 token);

/*
 * The number of this session's connections to the target: one for each user mapping used. Raises
 * 55000 if postgres_fdw is older than 1.1.
 */
extern int64 zkl_target_connections(Oid target);

/* Closes them. The current transaction must not have used any. */
extern void zkl_target_disconnect(Oid target);

/* Makes dblink_exec raise 0A000 until the transaction ends. It commits at once, so no later check would help. */
extern void zkl_target_forbid_dblink(void);

/* Raises 0A000 if this transaction has a write that would not commit together with the tick. */
extern void zkl_target_refuse_other_writes(Oid target, const char *job);

typedef struct ZklTickRequest
{
	Oid			target;
	Oid			user;			/* selects the user mapping */
	const char *job;
	ZklTickPlace place;
	int64		token;
	TimestampTz tick;
	TimestampTz planned_after;	/* see route.h */
} ZklTickRequest;

/* Presents the token as the current user, and takes the tick. Returns false if it is recorded already. */
[[nodiscard]]
extern bool zkl_target_take_tick(const ZklTickRequest *request);

/*
 * present.c. Presents the token and takes the tick, or raises an error. Makes the commit fail if the remote
 * transaction no longer has them. Needs no SPI connection, and any role and settings will do.
 */
extern void zkl_present_take_tick(const ZklTickRequest *request);

/* Has this transaction taken a tick, which no rollback of a savepoint has withdrawn? */
[[nodiscard]]
extern bool zkl_present_has_tick(void);

#endif							/* ZKL_TARGET_H */
