/*-------------------------------------------------------------------------
 *
 * first_use.c
 *	  Take a job's tick when its command first uses the target.
 *
 * The first statement in the target fixes the snapshot of postgres_fdw's remote transaction. If zklock sent it
 * before the command, a procedure that waits for a lock would miss what that lock's holder commits.
 *
 * No work commits without the tick:
 *
 * - The rollback of a savepoint withdraws a tick that was taken after it, together with all later work. The next
 *   use then takes the tick again.
 * - If the command ends without the tick, it is taken then. present.c checks it again at the commit.
 * - A transaction that is read-only before its first use cannot take the tick, and has no work in the target. The
 *	 tick then gets a transaction of its own.
 * - The command can catch an error with which taking the tick has failed, and would then skip its work. That error
 *   is therefore raised again at each later use, and at the end.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_class.h"
#include "executor/spi.h"
#include "foreign/foreign.h"
#include "miscadmin.h"
#include "storage/lockdefs.h"
#include "utils/memutils.h"

#include "backend/job/remote/first_use.h"
#include "backend/job/remote/target.h"
#include "backend/written.h"

/* The tick that this transaction must take. It is valid while zkl_before_foreign_use is set. */
static struct
{
	ZklTickRequest request;
	Oid			server;
	bool		is_being_taken; /* stays true after a failure */
	ErrorData  *failure;		/* in TopTransactionContext */
}			owed;

/* Can the plan reach the target? It does not name the partitions to which it routes rows. */
static bool
may_use_target(const PlannedStmt *plan)
{
	ListCell   *cell;

	foreach(cell, plan->rtable)
	{
		const RangeTblEntry *table = lfirst(cell);

		if (table->relkind == RELKIND_FOREIGN_TABLE && GetForeignTable(table->relid)->serverid == owed.server)
			return true;
		if (table->relkind == RELKIND_PARTITIONED_TABLE && table->rellockmode == RowExclusiveLock &&
			zkl_has_foreign_partition(table->relid))
			return true;
	}
	return false;
}

static void
take_tick(void)
{
	if (owed.failure != NULL)
		ReThrowError(owed.failure);
	if (owed.is_being_taken || zkl_present_has_tick() || XactReadOnly)
		return;
	owed.is_being_taken = true;
	PG_TRY();
	{
		zkl_present_take_tick(&owed.request);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(TopTransactionContext);
		owed.failure = CopyErrorData();
		PG_RE_THROW();
	}
	PG_END_TRY();
	owed.is_being_taken = false;
}

/* A parallel query cannot write, so the tick can follow it. */
static void
before_foreign_use(const PlannedStmt *plan)
{
	if (!IsInParallelMode() && (plan == NULL || may_use_target(plan)))
		take_tick();
}

void
zkl_first_use_owe_tick(const ZklTickRequest *request)
{
	zkl_target_check(request->target);
	owed.request = *request;
	owed.server = GetForeignTable(request->target)->serverid;
	owed.is_being_taken = false;
	owed.failure = NULL;
	zkl_before_foreign_use = before_foreign_use;
}

void
zkl_first_use_settle(void)
{
	take_tick();
	zkl_before_foreign_use = NULL;
	if (XactReadOnly && !zkl_present_has_tick())
	{
		SPI_commit();
		zkl_present_take_tick(&owed.request);
	}
	if (!zkl_present_has_tick())
		zkl_target_raise_missing_tick(owed.request.job, owed.request.tick);
}
