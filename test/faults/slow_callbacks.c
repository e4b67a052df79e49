/*-------------------------------------------------------------------------
 *
 * slow_callbacks.c
 *	  A library that takes its time at the end of a transaction.
 *
 * It stands for one that works on other servers there. Its callbacks wait for
 * slow.pre_commit and slow.abort (ms; also when a subtransaction aborts), the first of
 * them interruptible, as libpq's waits are. Preloaded before zklock it is called after it.
 * slow_register() registers them once more, as some do when they are first used.
 * slow.after_commit delays a backend whose commit is visible, before it sends its cache
 * invalidations and releases its table locks. slow.wait_class is the type of the wait event.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <limits.h>

#include "access/xact.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "portability/instr_time.h"
#include "storage/latch.h"
#include "utils/guc.h"
#include "utils/resowner.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(slow_register);

extern __attribute__((visibility("default")))
void		_PG_init(void);

static int	pre_commit_ms = 0;
static int	abort_ms = 0;
static int	after_commit_ms = 0;
static int	wait_class = PG_WAIT_EXTENSION;
static bool ends_on_terminate = false;

static const struct config_enum_entry wait_classes[] = {
	{"Extension", PG_WAIT_EXTENSION, false},
	{"Lock", PG_WAIT_LOCK, false},
	{"Client", PG_WAIT_CLIENT, false},
	{"IPC", PG_WAIT_IPC, false},
	{"Timeout", PG_WAIT_TIMEOUT, false},
	{"IO", PG_WAIT_IO, false},
	{NULL, 0, false}
};

static void
wait_for(int ms, bool interruptible)
{
	instr_time	start;
	instr_time	now;

	INSTR_TIME_SET_CURRENT(start);
	for (;;)
	{
		INSTR_TIME_SET_CURRENT(now);
		INSTR_TIME_SUBTRACT(now, start);
		if (INSTR_TIME_GET_MILLISEC(now) >= ms || (ends_on_terminate && ProcDiePending))
			return;
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
						 ms - (long) INSTR_TIME_GET_MILLISEC(now), wait_class);
		ResetLatch(MyLatch);
		if (interruptible)
			CHECK_FOR_INTERRUPTS();
	}
}

static void
on_xact(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_PRE_COMMIT)
		wait_for(pre_commit_ms, true);
	else if (event == XACT_EVENT_ABORT)
		wait_for(abort_ms, false);
}

static void
on_subxact(SubXactEvent event, SubTransactionId subid, SubTransactionId parent, void *arg)
{
	if (event == SUBXACT_EVENT_ABORT_SUB)
		wait_for(abort_ms, false);
}

static void
on_resource_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void *arg)
{
	if (phase == RESOURCE_RELEASE_BEFORE_LOCKS && is_commit && is_top_level)
		wait_for(after_commit_ms, false);
}

void
_PG_init(void)
{
	DefineCustomIntVariable("slow.after_commit", "Milliseconds to wait after a commit.", NULL,
							&after_commit_ms, 0, 0, INT_MAX, PGC_USERSET, 0, NULL, NULL, NULL);
	RegisterResourceReleaseCallback(on_resource_release, NULL);
	DefineCustomIntVariable("slow.pre_commit", "Milliseconds to wait before a commit.", NULL,
							&pre_commit_ms, 0, 0, INT_MAX, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("slow.abort", "Milliseconds to wait at an abort.", NULL,
							&abort_ms, 0, 0, INT_MAX, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomEnumVariable("slow.wait_class", "Type of the wait event.", NULL,
							 &wait_class, PG_WAIT_EXTENSION, wait_classes, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable("slow.ends_on_terminate", "Ends any wait of a backend that is terminated.", NULL,
							 &ends_on_terminate, false, PGC_USERSET, 0, NULL, NULL, NULL);
	RegisterXactCallback(on_xact, NULL);
	RegisterSubXactCallback(on_subxact, NULL);
}

Datum
slow_register(PG_FUNCTION_ARGS)
{
	RegisterXactCallback(on_xact, NULL);
	RegisterSubXactCallback(on_subxact, NULL);
	PG_RETURN_VOID();
}
