/*-------------------------------------------------------------------------
 *
 * ticks.h
 *	  The coordinator's record of ticks, for a caller that manages the lock itself.
 *
 * Names are UTF-8.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BACKEND_TICKS_H
#define ZKL_BACKEND_TICKS_H

#include "datatype/timestamp.h"
#include "fmgr.h"

typedef struct Claim ZklTickClaim;

/*
 * Reads the latest tick that is over, and the unfinished one. DT_NOBEGIN means none. For
 * "may_be_stale", see ZKL_QUESTION_READ_NOTE.
 */
extern void zkl_tick_progress(const char *name, bool may_be_stale, TimestampTz *last, TimestampTz *unfinished);

/* The same for an operator. A record that zklock has not written has no ticks. */
extern void zkl_tick_progress_for_operator(const char *name, TimestampTz *last, TimestampTz *unfinished);

/*
 * Claims a tick under the lock that this backend holds with "token". An earlier unfinished tick
 * is given up, without counting as over. Returns the palloc'd claim, or NULL if the tick is over.
 * The name of a job that is "scheduled" does not count against the role's limit of new names.
 */
[[nodiscard]]
extern ZklTickClaim *zkl_tick_claim_as_holder(const char *name, int64 token, TimestampTz tick, bool retry,
											  bool scheduled);

/*
 * Returns the claim of this unfinished tick if it was made with "token", and otherwise NULL. A later holder of the lock
 * can then complete it.
 */
[[nodiscard]]
extern ZklTickClaim *zkl_tick_adopt_claim(const char *name, int64 token, TimestampTz tick);

/* Returns a claim for a tick that its caller records elsewhere. Its completion only checks the standbys. */
extern ZklTickClaim *zkl_tick_claim_unrecorded(const char *name, TimestampTz tick, bool retry);

/* Does the work of zk_tick_reset. Before it creates a record, it asks whether the job is scheduled. */
extern void zkl_tick_reset_call(FunctionCallInfo fcinfo, bool (*is_scheduled) (const char *name));

/*
 * Records the tick as done, unless a claim without retry has done so. Its work must be committed.
 * Raises 55000 if the synchronous standbys have not confirmed that commit.
 */
extern void zkl_tick_complete(const ZklTickClaim *claim);

/* The same as zk_tick_done does it. Without retry, it checks the claim, and not the standbys. */
extern void zkl_tick_complete_for_client(const ZklTickClaim *claim);

#endif							/* ZKL_BACKEND_TICKS_H */
