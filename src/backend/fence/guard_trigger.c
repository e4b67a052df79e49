/*-------------------------------------------------------------------------
 *
 * guard_trigger.c
 *	  zk_fence_guard: find the token of a write, and pass with it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/lsyscache.h"

#include "backend/args.h"
#include "backend/fence/column.h"
#include "backend/fence/fence.h"
#include "backend/fence/key.h"
#include "backend/fence/restore.h"
#include "backend/fence/snapshot.h"
#include "backend/functions.h"
#include "backend/guard/guard.h"
#include "backend/messages.h"

#define MANY_KEYS_HINT \
	"To change the rows of many keys, as in a migration, the table's owner can use one transaction: run LOCK TABLE, disable the trigger, change the rows, and enable the trigger. See \"Changing many keys\" in the manual."

/* What a trigger remembers from row to row, in its FmgrInfo. */
typedef struct GuardCall
{
	ZklKeyGuard *by_key;		/* if set, the other fields are unused */
	const char *resource;
	AttrNumber	column;			/* that holds the token, or InvalidAttrNumber */
	bool		checked;		/* the token there must have been presented,
								 * too */
	uint64		epoch;			/* zkl_fence_epoch at the last pass, or 0 */
	int64		token;			/* that passed then */
	bool		own;			/* that token is known to be the writer's own */
} GuardCall;

ZKL_SQL_FUNCTION(zkl_fence_guard);

/* Once for each statement: is the trigger one that can do its work? */
static GuardCall *
prepare_guard(FunctionCallInfo fcinfo)
{
	TriggerData *call = (TriggerData *) fcinfo->context;
	Trigger    *trigger = call->tg_trigger;
	Relation	relation = call->tg_relation;
	char		name[ZKL_NAME_MAX + 1];
	GuardCall  *guard = MemoryContextAllocZero(fcinfo->flinfo->fn_mcxt, sizeof(GuardCall));

	if (zkl_is_key_guard(trigger))
	{
		guard->by_key = zkl_key_guard_prepare(call, fcinfo->flinfo->fn_mcxt);
		return guard;
	}
	if (trigger->tgnargs < 1 || trigger->tgnargs > 3 ||
		(trigger->tgnargs == 3 && strcmp(trigger->tgargs[2], "checked") != 0))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_OBJECT_DEFINITION),
				 trigger->tgnargs == 3 ?
				 errmsg("trigger \"%s\" on \"%s\" calls zk_fence_guard with \"%s\" as third argument",
						trigger->tgname, RelationGetRelationName(relation), trigger->tgargs[2]) :
				 errmsg("trigger \"%s\" on \"%s\" calls zk_fence_guard with %d arguments",
						trigger->tgname, RelationGetRelationName(relation), trigger->tgnargs),
				 errhint("Write zk_fence_guard('resource'), zk_fence_guard('resource', 'column'), zk_fence_guard('resource', 'column', 'checked') or zk_fence_guard('prefix/', 'column', 'key').")));
	if (relation->rd_rel->relkind == RELKIND_VIEW)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_OBJECT_DEFINITION),
				 errmsg("trigger \"%s\" cannot guard view \"%s\"",
						trigger->tgname, RelationGetRelationName(relation)),
				 errdetail("Writes to the underlying tables would bypass the guard."),
				 errhint("Create the trigger on the underlying tables.")));
	zkl_check_resource(trigger->tgargs[0], name);

	guard->resource = MemoryContextStrdup(fcinfo->flinfo->fn_mcxt, trigger->tgargs[0]);
	if (trigger->tgnargs >= 2)
	{
		if (!TRIGGER_FIRED_FOR_ROW(call->tg_event))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_OBJECT_DEFINITION),
					 errmsg("trigger \"%s\" on \"%s\" must be FOR EACH ROW",
							trigger->tgname, RelationGetRelationName(relation)),
					 errdetail("Its fencing token is in column \"%s\" of the rows.",
							   trigger->tgargs[1])));
		guard->column = zkl_column_for_token(call);
		guard->checked = trigger->tgnargs == 3;
	}
	return guard;
}

/*
 * Does the UPDATE set the token column? A replicated UPDATE sets all columns. PostgreSQL's apply
 * worker reports that to the trigger; pglogical's reports none, except generated ones.
 */
static bool
update_sets_column(const TriggerData *call, AttrNumber column)
{
	TupleDesc	desc = RelationGetDescr(call->tg_relation);

	if (bms_is_member(column - FirstLowInvalidHeapAttributeNumber, call->tg_updatedcols))
		return true;
	if (SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA)
		return false;
	for (int i = 0; i < desc->natts; i++)
		if (TupleDescAttr(desc, i)->attgenerated == '\0' &&
			bms_is_member(i + 1 - FirstLowInvalidHeapAttributeNumber, call->tg_updatedcols))
			return false;
	return true;
}

/* The token that the new row brings along. *kept is set if an UPDATE does not set its column. */
static int64
token_of_row(TriggerData *call, const GuardCall *guard, bool *kept)
{
	HeapTuple	row = call->tg_trigtuple;
	Datum		token;
	bool		isnull;

	if (TRIGGER_FIRED_BY_DELETE(call->tg_event))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_OBJECT_DEFINITION),
				 errmsg("trigger \"%s\" on \"%s\" cannot guard DELETE",
						call->tg_trigger->tgname, RelationGetRelationName(call->tg_relation)),
				 errdetail("A DELETE has no new row, and the token in the old row belongs to an earlier writer."),
				 errhint("Guard DELETE with a trigger without a column argument.")));
	if (TRIGGER_FIRED_BY_UPDATE(call->tg_event))
	{
		row = call->tg_newtuple;
		*kept = !update_sets_column(call, guard->column);
	}
	token = heap_getattr(row, guard->column, RelationGetDescr(call->tg_relation), &isnull);
	if (isnull)
		ereport(ERROR,
				(zkl_err_no_token(guard->resource),
				 errdetail("Column \"%s\" of table \"%s\" is null.",
						   call->tg_trigger->tgargs[1],
						   RelationGetRelationName(call->tg_relation)),
				 errhint("Set the column to the token of the lock's holder.")));
	return DatumGetInt64(token);
}

/*
 * An UPDATE does not set the token column, as when an ORM omits an unchanged value. The row's token
 * may be an earlier writer's, so this backend must hold it, or this transaction must have presented
 * it. Code in a security-restricted operation cannot use its caller's token.
 */
static void
require_own_token(TriggerData *call, const GuardCall *guard, int64 token)
{
	zkl_guard_check();
	if (token > 0 && !InSecurityRestrictedOperation() &&
		(zkl_fence_is_presented(guard->resource, token) || zkl_token_of_lock(call, guard->resource) == token ||
		 zkl_token_of_badge(call->tg_trigger->tgfoid, guard->resource) == token))
		return;
	ereport(ERROR,
			(zkl_err_no_token(guard->resource),
			 errdetail("The UPDATE of table \"%s\" does not set column \"%s\", and the row's token is neither held by this backend nor presented in this transaction.",
					   RelationGetRelationName(call->tg_relation), call->tg_trigger->tgargs[1]),
			 errhint("Set the column to the token of the lock's holder. If it has that token already, present the token with zk_fence_check first.")));
}

/*
 * With a column, and "checked": whoever writes has the token, and does not merely repeat
 * one that a row had.
 */
static void
require_presentation(TriggerData *call, const GuardCall *guard, int64 token)
{
	int64		presented = zkl_token_of_writer(call->tg_trigger->tgfoid, call, guard->resource);

	if (presented == token)
		return;
	ereport(ERROR,
			(zkl_err_no_token(guard->resource),
			 presented == 0 ?
			 errdetail("Column \"%s\" of table \"%s\" contains a token, but this backend does not hold the lock, and no token was presented in this transaction.",
					   call->tg_trigger->tgargs[1], RelationGetRelationName(call->tg_relation)) :
			 errdetail("Column \"%s\" of table \"%s\" has " INT64_FORMAT ", but this transaction presents " INT64_FORMAT ".",
					   call->tg_trigger->tgargs[1], RelationGetRelationName(call->tg_relation),
					   token, presented),
			 errhint("%s", zkl_fence_present_hint())));
}

static void
raise_no_token(const char *resource, const char *table, bool is_by_key)
{
	ereport(ERROR,
			(zkl_err_no_token(resource),
			 errdetail("Table \"%s\" is guarded, but this backend does not hold the lock, and no token was presented in this transaction.",
					   table),
			 errhint("%s%s", zkl_fence_present_hint(), is_by_key ? " " MANY_KEYS_HINT : "")));
}

bool
zkl_fence_pass_inherited(Oid function, Oid table, const char *resource, bool required)
{
	int64		token;

	zkl_check_computed_name(resource);
	token = zkl_token_of_writer(function, NULL, resource);
	if (token != 0)
		zkl_fence_pass(function, resource, token, 0);
	else if (required)
		raise_no_token(resource, get_rel_name(table), false);
	return token != 0;
}

/* Without a column: the lock that this backend holds, else what was presented. */
static void
pass_without_column(Oid function, TriggerData *call, const char *resource, int how)
{
	int64		token = zkl_token_of_writer(function, call, resource);

	if (token == 0)
		raise_no_token(resource, RelationGetRelationName(call->tg_relation), (how & ZKL_PASS_COMPUTED) != 0);
	zkl_fence_pass(function, resource, token, how);
}

/* Passes for the resource of the row's key. An UPDATE that changes the key passes for both resources. */
static void
pass_by_key(Oid function, TriggerData *call, ZklKeyGuard *guard)
{
	const char *resource = zkl_key_guard_resource(guard, call, call->tg_trigtuple);
	const char *new_resource;

	zkl_check_computed_name(resource);
	pass_without_column(function, call, resource, ZKL_PASS_COMPUTED);
	if (!TRIGGER_FIRED_BY_UPDATE(call->tg_event))
		return;

	new_resource = zkl_key_guard_resource(guard, call, call->tg_newtuple);
	if (strcmp(new_resource, resource) == 0)
		return;
	zkl_check_computed_name(new_resource);
	pass_without_column(function, call, new_resource, ZKL_PASS_COMPUTED);
}

/* Checks a write of a restore. Returns false if the transaction has presented a token, so that the usual rules hold. */
static bool
pass_restore(Oid function, TriggerData *call, const GuardCall *guard)
{
	const char *resource = guard->by_key == NULL ? guard->resource :
		zkl_key_guard_resource(guard->by_key, call, call->tg_trigtuple);
	int64		token = zkl_token_of_restore(function, call, resource);

	if (token == 0)
		return true;
	if (zkl_fence_is_presented(resource, token))
		return false;

	/* A token column has those of earlier holders, and so does not count. */
	zkl_fence_pass(function, resource, token, guard->by_key != NULL ? ZKL_PASS_COMPUTED : 0);
	return true;
}

/* Returns what a trigger must return to let the write proceed. */
static Datum
let_write(const TriggerData *call)
{
	if (!TRIGGER_FIRED_BEFORE(call->tg_event) || !TRIGGER_FIRED_FOR_ROW(call->tg_event))
		return PointerGetDatum(NULL);
	return PointerGetDatum(TRIGGER_FIRED_BY_UPDATE(call->tg_event) ?
						   call->tg_newtuple : call->tg_trigtuple);
}

/* zk_fence_guard(resource [, column [, 'checked']]) or zk_fence_guard(prefix, column, 'key') returns trigger */
Datum
zkl_fence_guard(PG_FUNCTION_ARGS)
{
	TriggerData *call = (TriggerData *) fcinfo->context;
	GuardCall  *guard;
	bool		restores;

	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR,
				(errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
				 errmsg("zk_fence_guard can only be called as a trigger")));
	restores = (TRIGGER_FIRED_BY_INSERT(call->tg_event) || TRIGGER_FIRED_BY_TRUNCATE(call->tg_event)) &&
		zkl_is_restore(RelationGetRelid(call->tg_relation));

	/* A dump can have an invalid guard, or rows without a key. */
	if (restores && zkl_nholds == 0 && !zkl_fence_has_passes())
		return let_write(call);
	guard = fcinfo->flinfo->fn_extra;
	if (guard == NULL)
		fcinfo->flinfo->fn_extra = guard = prepare_guard(fcinfo);
	if (restores && pass_restore(fcinfo->flinfo->fn_oid, call, guard))
		return let_write(call);

	if (guard->by_key != NULL)
		pass_by_key(fcinfo->flinfo->fn_oid, call, guard->by_key);
	else if (guard->column != InvalidAttrNumber)
	{
		bool		kept = false;
		int64		token = token_of_row(call, guard, &kept);

		/*
		 * One statement can insert a row with a token, and update another
		 * that keeps it.
		 */
		if (guard->epoch != zkl_fence_epoch || guard->token != token || (kept && !guard->own))
		{
			if (kept)
				require_own_token(call, guard, token);
			else if (guard->checked)
				require_presentation(call, guard, token);
			zkl_fence_pass(fcinfo->flinfo->fn_oid, guard->resource, token, 0);
			guard->token = token;
			guard->own = kept;
			guard->epoch = zkl_fence_epoch;
		}
	}
	else if (guard->epoch != zkl_fence_epoch)
	{
		pass_without_column(fcinfo->flinfo->fn_oid, call, guard->resource, 0);
		guard->epoch = zkl_fence_epoch;
	}

	return let_write(call);
}
