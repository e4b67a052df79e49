/*-------------------------------------------------------------------------
 *
 * once.c
 *	  Once per tick, where the work is written to.
 *
 * A lock excludes and does not remember: whoever comes second, since his clock is late or
 * his server was slow, gets it when the first one is through. So the latest tick that was
 * done is kept beside the mark of the resource, in zk_fence, and is advanced in the
 * transaction that does the work: both commit, or neither does. What makes that safe is
 * what makes the mark safe, see fence.c: the resource stays locked until the end of the
 * transaction, the newest committed row decides, and a writer that is no holder any more
 * does not come this far.
 *
 * That a token has passed is remembered for the transaction. A tick is not: the row is
 * read each time.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/fence/fence.h"
#include "backend/fence/mark.h"
#include "backend/functions.h"
#include "backend/holds.h"

ZKL_SQL_FUNCTION(zkl_fence_once);
ZKL_SQL_FUNCTION(zkl_fence_once_last);
ZKL_SQL_FUNCTION(zkl_fence_once_reset);

/*
 * Warns if this backend is attempting the job's tick that is recorded already. A job that commits in
 * chunks then skips its remaining work. This is no error, because a correct job gets here too if it has
 * died just after its only commit.
 */
static void
warn_if_unfinished(const char *resource, TimestampTz tick)
{
	char		name[ZKL_NAME_MAX + 1];
	const ZklHold *hold;

	zkl_check_resource(resource, name);
	hold = zkl_holds_find(name);
	if (hold != NULL && hold->job_tick != 0 && hold->job_tick == tick)
		ereport(WARNING,
				(errmsg("zk_fence_once returns false for the unfinished tick %s of job \"%s\"", timestamptz_to_str(tick), resource),
				 errdetail("Work that committed together with the tick is done. Work after that commit may be missing."),
				 errhint("If the job commits in chunks, check its results, and record its progress in each chunk instead.")));
}

/* zk_fence_once(resource text, tick timestamptz, token bigint) returns boolean */
Datum
zkl_fence_once(PG_FUNCTION_ARGS)
{
	char	   *resource = zkl_resource_argument(fcinfo);
	Oid			function = fcinfo->flinfo->fn_oid;
	TimestampTz tick = zkl_tick_argument(fcinfo, 1);
	int64		token;

	zkl_refuse_future_tick(resource, tick, GetCurrentTimestamp(), "this server");
	token = zkl_token_argument(fcinfo, 2, resource);
	PreventCommandIfReadOnly("zk_fence_once()");
	PreventCommandIfParallelMode("zk_fence_once()");

	zkl_fence_present(function, resource, token);
	if (zkl_mark_advance_tick(function, resource, token, tick))
		PG_RETURN_BOOL(true);
	warn_if_unfinished(resource, tick);
	PG_RETURN_BOOL(false);
}

/* zk_fence_once_last(resource text) returns timestamptz */
Datum
zkl_fence_once_last(PG_FUNCTION_ARGS)
{
	char	   *resource = zkl_resource_argument(fcinfo);
	char		name[ZKL_NAME_MAX + 1];
	TimestampTz tick;

	zkl_check_resource(resource, name);
	PreventCommandIfParallelMode("zk_fence_once_last()");
	if (!zkl_mark_read_tick(fcinfo->flinfo->fn_oid, resource, &tick))
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(tick);
}

/* zk_fence_once_reset(resource text, tick timestamptz) returns void */
Datum
zkl_fence_once_reset(PG_FUNCTION_ARGS)
{
	char	   *resource = zkl_resource_argument(fcinfo);
	bool		has_tick = !PG_ARGISNULL(1);
	TimestampTz tick = has_tick ? zkl_tick_argument(fcinfo, 1) : 0;
	char		name[ZKL_NAME_MAX + 1];
	TimestampTz previous;
	bool		creates;

	zkl_check_resource(resource, name);
	if (has_tick)
		zkl_refuse_future_tick(resource, tick, GetCurrentTimestamp(), "this server");
	PreventCommandIfReadOnly("zk_fence_once_reset()");
	PreventCommandIfParallelMode("zk_fence_once_reset()");
	creates = has_tick && !zkl_mark_read_tick(fcinfo->flinfo->fn_oid, resource, &previous);
	zkl_mark_reset_tick(fcinfo->flinfo->fn_oid, resource, has_tick, tick);
	if (creates)
		ereport(NOTICE,
				(errmsg("recorded a tick for \"%s\", which had none", resource),
				 errhint("If the name is misspelled, clear the tick with zk_fence_once_reset(resource).")));
	PG_RETURN_VOID();
}
