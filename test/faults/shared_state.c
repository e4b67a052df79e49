/*-------------------------------------------------------------------------
 *
 * shared_state.c
 *	  Change zklock's shared memory as the worker would, at an exact point of a transaction.
 *
 * A real lapse takes seconds, and all layers of the guard react to it. With these functions, a test
 * can show a lapse or a loss to one check alone. The test stops the worker first, and restores the
 * lease word before it lets the worker continue.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>

#include "access/xact.h"
#include "fmgr.h"
#include "storage/shmem.h"
#include "utils/builtins.h"
#include "utils/guc.h"

#include "shared/shmem.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(get_lease_word);
PG_FUNCTION_INFO_V1(set_lease_word);
PG_FUNCTION_INFO_V1(set_lease);
PG_FUNCTION_INFO_V1(set_lease_at_commit);
PG_FUNCTION_INFO_V1(lapse_after_commit);
PG_FUNCTION_INFO_V1(mark_lost);
PG_FUNCTION_INFO_V1(count_loss);
PG_FUNCTION_INFO_V1(is_committing);
PG_FUNCTION_INFO_V1(will_disconnect);
PG_FUNCTION_INFO_V1(ignore_timer);

static int	left_at_commit = 0;
static bool lapses_after_commit = false;

/* zklock exports no variable, and ShmemInitStruct() needs the exact size. The setting has that size. */
static ZklShared *
shared(void)
{
	static ZklShared *result = NULL;
	bool		found;

	if (result == NULL)
		result = ShmemInitStruct("zklock", pg_strtoint64(GetConfigOption("test.shared_size", false, false)), &found);
	return result;
}

static ZklEntry *
held_entry(const text *name)
{
	for (int i = 0; i < shared()->nentries; i++)
	{
		ZklEntry   *entry = &shared()->entries[i];

		if (pg_atomic_read_u32(&entry->phase) == ZKL_PHASE_HELD && strcmp(entry->name, text_to_cstring(name)) == 0)
			return entry;
	}
	elog(ERROR, "no entry holds that lock");
}

static void
change_lease(int left_ms, int lapses, int sessions)
{
	uint64		word = pg_atomic_read_u64(&shared()->lease);

	pg_atomic_write_u64(&shared()->lease,
						zkl_word_make(zkl_now() + ZKL_MS(left_ms), zkl_word_generation(word) + sessions,
									  zkl_word_lapses(word) + lapses));
}

Datum
get_lease_word(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT64((int64) pg_atomic_read_u64(&shared()->lease));
}

Datum
set_lease_word(PG_FUNCTION_ARGS)
{
	pg_atomic_write_u64(&shared()->lease, (uint64) PG_GETARG_INT64(0));
	PG_RETURN_BOOL(true);
}

/* set_lease(left_ms, lapses, sessions): sets the deadline, and counts further lapses and sessions. */
Datum
set_lease(PG_FUNCTION_ARGS)
{
	change_lease(PG_GETARG_INT32(0), PG_GETARG_INT32(1), PG_GETARG_INT32(2));
	PG_RETURN_BOOL(true);
}

static void
on_xact(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT && lapses_after_commit)
	{
		change_lease(3600000, 1, 0);
		lapses_after_commit = false;
	}
	if (event != XACT_EVENT_PRE_COMMIT || left_at_commit == 0)
		return;
	change_lease(left_at_commit, 0, 0);
	left_at_commit = 0;
	ereport(NOTICE, (errmsg("another library commits")));
}

/*
 * set_lease_at_commit(left_ms): sets the deadline in the next PRE_COMMIT, and says so in a NOTICE. That is
 * where postgres_fdw commits, between zklock's first check and its last one.
 */
Datum
set_lease_at_commit(PG_FUNCTION_ARGS)
{
	left_at_commit = PG_GETARG_INT32(0);
	PG_RETURN_BOOL(true);
}

/* Counts a lapse that is over, right after the next commit record. */
Datum
lapse_after_commit(PG_FUNCTION_ARGS)
{
	lapses_after_commit = true;
	PG_RETURN_BOOL(true);
}

extern PGDLLEXPORT void _PG_init(void);

void
_PG_init(void)
{
	RegisterXactCallback(on_xact, NULL);
}

/* mark_lost(name, counted): the worker sets the flag first, and then counts the loss. */
Datum
mark_lost(PG_FUNCTION_ARGS)
{
	ZklEntry   *entry = held_entry(PG_GETARG_TEXT_PP(0));

	entry->lost_at = zkl_now();
	pg_atomic_fetch_or_u32(&entry->flags, ZKL_FLAG_LOST | ZKL_FLAG_VANISHED);
	if (PG_GETARG_BOOL(1))
		pg_atomic_fetch_add_u32(&shared()->losses, 1);
	PG_RETURN_BOOL(true);
}

/* This is all that a backend sees when another one has lost a lock. */
Datum
count_loss(PG_FUNCTION_ARGS)
{
	pg_atomic_fetch_add_u32(&shared()->losses, 1);
	PG_RETURN_BOOL(true);
}

static bool
has_flag(const text *name, uint32 flag)
{
	return (pg_atomic_read_u32(&held_entry(name)->flags) & flag) != 0;
}

Datum
is_committing(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(has_flag(PG_GETARG_TEXT_PP(0), ZKL_FLAG_COMMITTING));
}

/* Would the worker wait for the holder's disconnection before it lets the lock move? */
Datum
will_disconnect(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(has_flag(PG_GETARG_TEXT_PP(0), ZKL_FLAG_DISCONNECTS));
}

/* Makes this backend ignore the guard's timer and the worker's signal. It must have a lock already. */
Datum
ignore_timer(PG_FUNCTION_ARGS)
{
	for (int signo = SIGRTMIN; signo <= SIGRTMAX; signo++)
		(void) signal(signo, SIG_IGN);
	PG_RETURN_BOOL(true);
}
