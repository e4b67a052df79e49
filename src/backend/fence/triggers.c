/*-------------------------------------------------------------------------
 *
 * triggers.c
 *	  Fire the AFTER row triggers of zk_fence.
 *
 * pg_repack and trigger-based replication capture changes with an AFTER row trigger. If that
 * trigger did not fire, their copy of the table would have older marks and ticks.
 *
 * No other trigger fires. A BEFORE trigger could change or skip the row, and a deferred one would
 * run at commit with the privileges of the caller. An AFTER trigger could undo a mark with a
 * statement of its own, so it must not write to zk_fence.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "backend/fence/triggers.h"
#include "common/compat.h"

static bool
may_fire(const Trigger *trigger)
{
	return TRIGGER_FOR_ROW(trigger->tgtype) && TRIGGER_FOR_AFTER(trigger->tgtype) && !trigger->tgdeferrable;
}

static bool
lists_any_of(const Trigger *trigger, const Bitmapset *columns)
{
	for (int i = 0; i < trigger->tgnattr; i++)
		if (bms_is_member(trigger->tgattr[i], columns))
			return true;
	return false;
}

void
zkl_fence_triggers_begin(ResultRelInfo *target, const Bitmapset *columns)
{
	/* This is the target's own copy. */
	TriggerDesc *triggers = target->ri_TrigDesc;

	if (triggers == NULL)
		return;
	triggers->trig_insert_before_row = triggers->trig_update_before_row = false;
	for (int i = 0; i < triggers->numtriggers; i++)
	{
		Trigger    *trigger = &triggers->triggers[i];

		if (!may_fire(trigger))
			trigger->tgenabled = TRIGGER_DISABLED;

		/* Without a statement, the executor cannot evaluate UPDATE OF. */
		if (lists_any_of(trigger, columns))
			trigger->tgnattr = 0;
	}
	AfterTriggerBeginQuery();
}

/*
 * Returns how often this transaction has locked the table for writing. Each statement that writes
 * to it adds to the count. Hooks would show that too, but only where zklock is preloaded.
 */
static int64
count_write_locks(Relation table)
{
	LOCKTAG		tag;
	LOCALLOCK  *lock;
	int64		count;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, RelationGetRelid(table));
	(void) ZKL_LOCK_ACQUIRE_EXTENDED(&tag, RowExclusiveLock, false, false, true, &lock);
	count = lock->nLocks - 1;
	(void) LockRelease(&tag, RowExclusiveLock, false);
	return count;
}

static void
trigger_context(void *arg)
{
	errcontext("AFTER trigger on table zk_fence, which runs as the table's owner in a security-restricted operation");
}

void
zkl_fence_triggers_fire(const ResultRelInfo *target, EState *estate)
{
	ErrorContextCallback context = {.previous = error_context_stack, .callback = trigger_context};
	int64		write_locks;

	if (target->ri_TrigDesc == NULL)
		return;
	write_locks = count_write_locks(target->ri_RelationDesc);
	PushActiveSnapshot(GetLatestSnapshot());
	error_context_stack = &context;
	AfterTriggerEndQuery(estate);
	error_context_stack = context.previous;
	PopActiveSnapshot();
	ExecResetTupleTable(estate->es_tupleTable, false);
	ExecCloseResultRelations(estate);

	if (count_write_locks(target->ri_RelationDesc) != write_locks)
		ereport(ERROR,
				(errcode(ERRCODE_TRIGGERED_DATA_CHANGE_VIOLATION),
				 errmsg("a trigger on table zk_fence cannot write to that table"),
				 errdetail("The trigger could lower or remove a fencing token or a tick."),
				 errhint("Change or drop the trigger.")));
}
