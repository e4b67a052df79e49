/*-------------------------------------------------------------------------
 *
 * functions.c
 *	  zk_fence_check, zk_fence_require and zk_fence_reset, and the arguments of all fencing functions.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "backend/args.h"
#include "backend/fence/fence.h"
#include "backend/fence/mark.h"
#include "backend/fence/restore.h"
#include "backend/fence/snapshot.h"
#include "backend/functions.h"
#include "backend/messages.h"

ZKL_SQL_FUNCTION(zkl_fence_check);
ZKL_SQL_FUNCTION(zkl_fence_require);
ZKL_SQL_FUNCTION(zkl_fence_reset);

char *
zkl_resource_argument(FunctionCallInfo fcinfo)
{
	char		name[ZKL_NAME_MAX + 1];
	char	   *resource;

	zkl_require_argument(fcinfo, 0, "resource");
	resource = text_to_cstring(PG_GETARG_TEXT_PP(0));

	/* The error about another argument would repeat the whole name. */
	if (strlen(resource) > ZKL_NAME_MAX)
		zkl_check_resource(resource, name);
	return resource;
}

int64
zkl_token_argument(FunctionCallInfo fcinfo, int argno, const char *resource)
{
	if (PG_ARGISNULL(argno))
		ereport(ERROR,
				(zkl_err_no_token(resource),
				 errdetail("The token is null, which is what zk_lock_try_acquire returns when the lock is taken.")));
	return PG_GETARG_INT64(argno);
}

/* zk_fence_check(resource text, token bigint) returns void */
Datum
zkl_fence_check(PG_FUNCTION_ARGS)
{
	char	   *resource = zkl_resource_argument(fcinfo);

	zkl_fence_present(fcinfo->flinfo->fn_oid, resource, zkl_token_argument(fcinfo, 1, resource));
	PG_RETURN_VOID();
}

/* zk_fence_require(resource text) returns void */
Datum
zkl_fence_require(PG_FUNCTION_ARGS)
{
	char	   *resource = zkl_resource_argument(fcinfo);
	int64		token;

	/* The trigger's table is not known here. */
	if (zkl_is_restore(InvalidOid) && zkl_trigger_depth() > 0 &&
		zkl_token_of_restore(fcinfo->flinfo->fn_oid, NULL, resource) == 0)
		PG_RETURN_VOID();

	zkl_check_computed_name(resource);
	token = zkl_token_of_writer(fcinfo->flinfo->fn_oid, NULL, resource);
	if (token == 0)
		ereport(ERROR,
				(zkl_err_no_token(resource),
				 errdetail("This backend does not hold the lock, and no token was presented in this transaction."),
				 errhint("%s", zkl_fence_present_hint())));
	PreventCommandIfReadOnly("zk_fence_require()");

	/* In a trigger, the call checks the snapshot of a write. */
	zkl_fence_pass(fcinfo->flinfo->fn_oid, resource, token, ZKL_PASS_COMPUTED | (zkl_trigger_depth() == 0 ? ZKL_PASS_CALL : 0));
	PG_RETURN_VOID();
}

/* zk_fence_reset(resource text, token bigint) returns void */
Datum
zkl_fence_reset(PG_FUNCTION_ARGS)
{
	char	   *resource = zkl_resource_argument(fcinfo);
	int64		token = zkl_token_argument(fcinfo, 1, resource);
	char		name[ZKL_NAME_MAX + 1];

	zkl_check_resource(resource, name);
	if (token < 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("invalid fencing token " INT64_FORMAT, token),
				 errdetail("The token must be positive, or zero to accept any token.")));
	PreventCommandIfReadOnly("zk_fence_reset()");
	PreventCommandIfParallelMode("zk_fence_reset()");
	zkl_mark_reset(fcinfo->flinfo->fn_oid, resource, token);
	zkl_fence_forget(resource);
	PG_RETURN_VOID();
}
