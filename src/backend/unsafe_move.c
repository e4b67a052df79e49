/*-------------------------------------------------------------------------
 *
 * unsafe_move.c
 *	  Warn when a transaction under a lock moves rows in a way that can destroy them.
 *
 * postgres_fdw commits each server separately, and the local database last. A DELETE in a foreign table
 * can therefore commit without an INSERT elsewhere. That is taken for a move if the other table has all
 * the columns of the first. A log has other columns, and a local DELETE commits last, so both pass.
 *
 * The plan decides, so a trial that finds no rows warns too. A connection warns once for each source.
 * dblink, TRUNCATE and renamed columns are not recognized.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_class.h"
#include "foreign/foreign.h"
#include "parser/parsetree.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#include "backend/unsafe_move.h"

/* The tables that this transaction has written under a lock, in TopTransactionContext. */
static List *deleted_from = NIL;	/* only foreign tables */
static List *inserted_into = NIL;

static List *warned_of = NIL;	/* in TopMemoryContext */

static const char *
name_of(Oid table)
{
	return quote_qualified_identifier(get_namespace_name(get_rel_namespace(table)), get_rel_name(table));
}

static bool
has_all_columns(Oid table, Oid of)
{
	char	   *column;

	/* A dropped column has no type. */
	for (AttrNumber number = 1; (column = get_attname(of, number, true)) != NULL; number++)
		if (OidIsValid(get_atttype(of, number)) && get_attnum(table, column) == InvalidAttrNumber)
			return false;
	return true;
}

static void
warn_if_move(Oid from, Oid to)
{
	MemoryContext caller;

	/* The transaction can have dropped a table meanwhile. */
	if (list_member_oid(warned_of, from) || get_rel_name(from) == NULL || get_rel_name(to) == NULL)
		return;
	if (get_rel_relkind(to) == RELKIND_FOREIGN_TABLE && GetForeignTable(to)->serverid == GetForeignTable(from)->serverid)
		return;
	if (get_rel_persistence(to) == RELPERSISTENCE_TEMP || !has_all_columns(to, from))
		return;
	caller = MemoryContextSwitchTo(TopMemoryContext);
	warned_of = lappend_oid(warned_of, from);
	MemoryContextSwitchTo(caller);
	ereport(WARNING,
			(errmsg("moving rows from %s to %s in one transaction can destroy them", name_of(from), name_of(to)),
			 errdetail("The two databases commit separately. After a failure in between, the rows can be in neither."),
			 errhint("Use zk_batch_move.")));
}

static void
note_table(Oid table, bool deletes)
{
	List	  **known = deletes ? &deleted_from : &inserted_into;
	MemoryContext caller;
	ListCell   *cell;

	if (list_member_oid(*known, table))
		return;
	caller = MemoryContextSwitchTo(TopTransactionContext);
	*known = lappend_oid(*known, table);
	MemoryContextSwitchTo(caller);
	foreach(cell, deletes ? inserted_into : deleted_from)
	{
		warn_if_move(deletes ? table : lfirst_oid(cell), deletes ? lfirst_oid(cell) : table);
	}
}

static void
note_plan(const PlannedStmt *stmt, const Plan *plan)
{
	const ModifyTable *modify = (const ModifyTable *) plan;
	ListCell   *cell;

	if (plan == NULL || !IsA(plan, ModifyTable) || modify->operation == CMD_UPDATE)
		return;
	foreach(cell, modify->resultRelations)
	{
		const RangeTblEntry *target = rt_fetch(lfirst_int(cell), stmt->rtable);

		if (modify->operation != CMD_DELETE || target->relkind == RELKIND_FOREIGN_TABLE)
			note_table(target->relid, modify->operation == CMD_DELETE);
	}
}

void
zkl_unsafe_move_note(const PlannedStmt *stmt)
{
	ListCell   *cell;

	foreach(cell, stmt->subplans)
	{
		note_plan(stmt, lfirst(cell));
	}
	note_plan(stmt, stmt->planTree);
}

void
zkl_unsafe_move_forget(void)
{
	deleted_from = inserted_into = NIL;
}
