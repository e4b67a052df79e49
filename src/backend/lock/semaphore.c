/*-------------------------------------------------------------------------
 *
 * semaphore.c
 *	  The SQL functions of semaphores.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"


#include "backend/args.h"
#include "backend/functions.h"
#include "backend/guard/guard.h"
#include "backend/lock/acquire.h"
#include "backend/lock/procedure.h"
#include "backend/lock/release.h"
#include "backend/preconditions.h"

/* zkl_name_argument(), with room for the directories below it. */
static void
semaphore_argument(FunctionCallInfo fcinfo, char name[ZKL_NAME_MAX + 1])
{
	zkl_name_argument(fcinfo, name);
	if (strlen(name) + strlen(ZKL_SEMAPHORE_LEASES) > ZKL_NAME_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("semaphore name is too long"),
				 errdetail("The maximum length is %d bytes.",
						   (int) (ZKL_NAME_MAX - strlen(ZKL_SEMAPHORE_LEASES)))));
}

/* "procedure": the one that is called, or NULL for a function. 0 when a try found all taken. */
static int64
acquire_number(FunctionCallInfo fcinfo, bool try, const char *procedure)
{
	char		name[ZKL_NAME_MAX + 1];
	int32		permits;
	int			timeout;

	zkl_refuse_wrong_process();
	semaphore_argument(fcinfo, name);
	zkl_require_argument(fcinfo, 1, "number of leases");
	permits = PG_GETARG_INT32(1);
	if (permits < 1)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("number of leases must be at least 1")));
	timeout = try ? 0 : zkl_timeout_argument(fcinfo, 2);
	if (procedure != NULL)
		zkl_procedure_commit(fcinfo, procedure, "zk_semaphore_acquire");
	return zkl_acquire_permit(name, permits, try, timeout);
}

static Datum
acquire(FunctionCallInfo fcinfo, bool try)
{
	int64		number = acquire_number(fcinfo, try, NULL);

	if (number == 0)
		PG_RETURN_NULL();
	PG_RETURN_INT64(number);
}

/* zk_semaphore_acquire(name text, leases integer, timeout interval) returns bigint */
Datum
zkl_semaphore_acquire(PG_FUNCTION_ARGS)
{
	return acquire(fcinfo, false);
}

/* zk_semaphore_try_acquire(name text, leases integer) returns bigint */
Datum
zkl_semaphore_try_acquire(PG_FUNCTION_ARGS)
{
	return acquire(fcinfo, true);
}

/* zk_semaphore_wait(name text, leases integer, timeout interval, INOUT token bigint) */
Datum
zkl_semaphore_wait(PG_FUNCTION_ARGS)
{
	return zkl_procedure_result(fcinfo, acquire_number(fcinfo, false, "zk_semaphore_wait"));
}

/* zk_semaphore_release(name text) returns boolean */
Datum
zkl_semaphore_release(PG_FUNCTION_ARGS)
{
	char		name[ZKL_NAME_MAX + 1];
	ZklHold    *hold;

	zkl_refuse_wrong_process();
	semaphore_argument(fcinfo, name);
	strlcat(name, ZKL_SEMAPHORE_LEASES, sizeof(name));
	zkl_guard_refresh();
	hold = zkl_find_backend_hold(name, ZKL_MODE_PERMIT);
	/* of several, a lost one first */
	for (ZklHold *other = NULL; (other = zkl_holds_next(name, other)) != NULL;)
		if (other->loss != ZKL_LOSS_NONE && other->backend_count > 0)
			hold = other;
	PG_RETURN_BOOL(zkl_release(name, hold));
}
