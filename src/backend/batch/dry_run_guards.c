/*-------------------------------------------------------------------------
 *
 * dry_run_guards.c
 *	  Warn in a dry run of the guards that would refuse the batch.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/string.h"

#include "backend/args.h"
#include "backend/batch/catalog_sql.h"
#include "backend/batch/dry_run_guards.h"
#include "backend/batch/table.h"
#include "backend/holds.h"

enum
{
	GUARD_NAME,
	GUARD_TABLE,
	GUARD_RESOURCE,				/* or the prefix of a guard by a key */
	GUARD_HAS_COLUMN,
	GUARD_COLUMNS
};

/*
 * Returns one guard for each lock that the statements with the flags {events} need. A deletion also writes to
 * the tables that refer to its rows, unless they are among the batch's {own}, which have their own turn.
 */
static const char *const read_guards =
"SELECT DISTINCT ON (resource, tgnargs > 1) quote_ident(tgname), tgrelid::regclass, resource, tgnargs > 1 "
"FROM " ZKL_TABLE_AND_FAMILY ", pg_trigger g "
"JOIN pg_proc p ON p.oid = tgfoid, "
"  LATERAL (SELECT convert_from(substr(tgargs, 1, greatest(position(decode('00', 'hex') IN tgargs) - 1, 0)), "
"    getdatabaseencoding())) a (resource) "
"WHERE proname = 'zk_fence_guard' "
"  AND tgenabled IN ('A', CASE current_setting('session_replication_role') WHEN 'replica' THEN 'R' ELSE 'O' END) "
"  AND tgtype & CASE WHEN tgrelid = ANY (family) THEN {events} "
"    WHEN {events} <> " ZKL_ON_DELETE " OR tgrelid = ANY ('{own}'::oid[]) THEN 0 "
"    WHEN tgrelid = ANY ('{cascaded}'::oid[]) THEN " ZKL_ON_DELETE " "
"    WHEN tgrelid = ANY ('{reset}'::oid[]) THEN " ZKL_ON_UPDATE " END <> 0 "
"ORDER BY resource, tgnargs > 1, tgrelid <> c.oid, g.oid";

/* Would the batch pass a guard for this lock, or for the locks with this prefix? */
static bool
has_lock(const ZklBatch *batch, const ZklSide *side, const char *guarded)
{
	const char *resource = batch->request->resource;

	/* A guard in this database also accepts the backend's other locks. */
	if (!zkl_side_is_remote(side) && zkl_holds_find(zkl_name_as_utf8(guarded)) != NULL)
		return true;
	if (resource == NULL)
		return false;
	resource = zkl_batch_encode(batch, resource);
	if (pg_str_endswith(guarded, "/"))
		return strncmp(resource, guarded, strlen(guarded)) == 0;
	return strcmp(resource, guarded) == 0;
}

/* Warns of one guard, if necessary. */
static void
check_guard(const ZklBatch *batch, const ZklSide *side, char **guard)
{
	bool		is_by_key = pg_str_endswith(guard[GUARD_RESOURCE], "/");
	bool		has_token_column = zkl_is_true(guard[GUARD_HAS_COLUMN]) && !is_by_key;
	const char *resource = zkl_batch_show(batch, guard[GUARD_RESOURCE]);
	const char *name = zkl_batch_show(batch, psprintf("%s on %s", guard[GUARD_NAME], guard[GUARD_TABLE]));

	if (has_token_column)
		ereport(WARNING,
				(errmsg("%s has a guard with a token column for the lock \"%s\"", side->label, resource),
				 errdetail("The trigger %s checks the token in each row, and the batch does not write its own there.",
						   name),
				 errhint("Give a table that receives rows a guard without a token column.")));
	else if (has_lock(batch, side, guard[GUARD_RESOURCE]))
		return;
	else if (is_by_key)
		ereport(WARNING,
				(errmsg("%s has a guard that needs a lock below \"%s\" for each row", side->label, resource),
				 errdetail("The trigger is %s.", name),
				 errhint("Make one call for the rows of each lock. Acquire that lock before the call, and name it in the argument \"resource\".")));
	else
		ereport(WARNING,
				(errmsg("%s has a guard that needs the lock \"%s\"", side->label, resource),
				 batch->request->resource == NULL ?
				 errdetail("The trigger %s refuses the batch, unless its job has that name.", name) :
				 errdetail("The trigger %s refuses the batch, which has another lock.", name),
				 errhint("Acquire that lock with zk_lock_acquire before the call, and name it in the argument \"resource\".")));
}

/* Checks one table. "own" is the array of all tables of its side. */
static void
check_table(const ZklBatch *batch, const ZklSide *side, const char *own)
{
	ZklRows    *guards;
	char	   *sql = zkl_fill(read_guards,
							   "oid", side->oid,
							   "events", psprintf("(%s)", zkl_table_events(side)),
							   "own", own,
							   "cascaded", side->table.cascaded,
							   "reset", side->table.reset,
							   NULL);

	zkl_side_begin(side);
	zkl_side_select(side, ZKL_SETTINGS_NEUTRAL);
	guards = zkl_side_query(side, GUARD_COLUMNS, sql);
	zkl_side_rollback(side);
	for (int row = 0; row < guards->nrows; row++)
		check_guard(batch, side, guards->values[row]);
}

/* Checks a side with its child tables. */
static void
check_side(const ZklBatch *batch, const ZklSide *side)
{
	check_table(batch, side, zkl_side_tree(side));
	for (int i = 0; i < list_length(side->children); i++)
		check_table(batch, list_nth(side->children, i), zkl_side_tree(side));
}

void
zkl_dry_run_guards(const ZklBatch *batch)
{
	if (batch->request->deletes)
		check_side(batch, &batch->source);
	if (batch->request->copies)
		check_side(batch, &batch->destination);
}
