/*-------------------------------------------------------------------------
 *
 * formers.c
 *	  End the statements of a job's former attempts in the target, free their locks, and wait for that.
 *
 * Safety rests on the waits. The signals only shorten them.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/fence/job_rows.h"
#include "backend/job/remote/remote.h"
#include "backend/latch.h"
#include "backend/link/template.h"
#include "common/clock.h"

/*
 * A former attempt is canceled first. It is terminated only if it survives that, or keeps a lock, because a Pgpool-II
 * that has not seen the request takes it for a shutdown. But a pooler in transaction mode would give a canceled process
 * to its next client, with the command's settings and advisory locks. Behind one, it is terminated at once.
 */
#define ROUND_MS			100
#define SIGNAL_PERIOD		ZKL_MS(1000)
#define TERMINATE_AFTER		ZKL_MS(3000)
#define PATIENCE			ZKL_MS(10000)

/* The conditions are on a row of pg_stat_activity. */
#define IS_RUNNING		"(state = 'active' OR query COLLATE \"C\" ~ '{announcement}')"
#define IS_FORMER		"(" ZKL_BADGE_TOKEN " < {token} AND " IS_RUNNING ")"

/* The state is null if the role may not see it. */
#define IS_HIDDEN		"coalesce(state, 'disabled') = 'disabled'"
#define RUNS_JOB		"(" ZKL_BADGE_TOKEN " IS NOT NULL AND " IS_RUNNING ")"

#define IS_IDLE_FORMER \
	"(state LIKE 'idle%' " \
	"  AND substring(regexp_replace(query COLLATE \"C\", '^" ZKL_LAST_COMMIT "', '') FROM '{badge}')::numeric " \
	"    < {token})"
#define HAS_ADVISORY_LOCK	"pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory')"

#define MAY_SIGNAL \
	"((pg_has_role(usesysid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE')) " \
	"  AND (SELECT bool_or(rolsuper AND rolname = current_user) OR NOT bool_or(rolsuper AND oid = usesysid) " \
	"    FROM pg_roles WHERE rolname = current_user OR oid = usesysid))"

enum
{
	PROCESS_ID,
	PROCESS_ROLE,
	PROCESS_MAY_BE_ENDED,
	PROCESS_COLUMNS
};

enum
{
	SEARCH_HOLDERS,
	SEARCH_HAS_FOUND,
	SEARCH_COLUMNS
};

/* What await_end() waits for. */
typedef struct Wait
{
	const char *for_processes;	/* a condition */
	const char *may_end;		/* that of those which it signals */
	bool		are_idle;		/* so a cancel has no effect */
} Wait;

static void
signal_former(ZklRemote *remote, const char *process, const char *condition, bool must_end)
{
	bool		terminates = remote->target.may_terminate && (must_end || !remote->target.may_cancel);

	zkl_remote_begin_as_login(&remote->link);
	zkl_remote_run(remote, ZKL_REMOTE_ACCESS);
	zkl_remote_add_signal(&remote->link, terminates ? "pg_terminate_backend" : "pg_cancel_backend", process, condition);
	zkl_remote_run(remote, ZKL_REMOTE_ACCESS);
	zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "ROLLBACK");
}

static bool
may_signal(const ZklRemote *remote)
{
	return remote->target.may_cancel || remote->target.may_terminate;
}

/* Signals the processes as far as it may, and waits for their end. Returns those that are left. */
static ZklRows *
await_end(ZklRemote *remote, Wait wait)
{
	static uint32 wait_event = 0;
	bool		has_signal = wait.are_idle ? remote->target.may_terminate : may_signal(remote);
	char	   *query = psprintf("SELECT pid, concat(usename), %s FROM " ZKL_OTHER_CLIENTS " AND %s",
								 has_signal ? psprintf("%s AND " MAY_SIGNAL, wait.may_end) : "false",
								 wait.for_processes);
	ZklTime		began = zkl_now();
	bool		must_end = wait.are_idle;

	/* An idle process may be about to exit, or to be reset by a pooler. */
	ZklTime		signal_at = wait.are_idle ? began + SIGNAL_PERIOD : began;

	for (;;)
	{
		ZklTime		now = zkl_now();
		ZklRows    *left;

		zkl_remote_begin_as_login(&remote->link);
		left = zkl_link_add(&remote->link, PROCESS_COLUMNS, query);
		zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "COMMIT");
		if (left->nrows == 0 || now - began >= PATIENCE)
			return left;
		if (now >= signal_at)
		{
			if (signal_at == began)
				must_end = zkl_remote_seems_pooled(remote);
			must_end |= now - began >= TERMINATE_AFTER;
			signal_at = now + SIGNAL_PERIOD;
			for (int i = 0; i < left->nrows; i++)
				if (zkl_is_true(left->values[i][PROCESS_MAY_BE_ENDED]))
					signal_former(remote, left->values[i][PROCESS_ID], wait.may_end, must_end);
		}
		zkl_sleep(ROUND_MS, &wait_event, "ZklockTarget");
	}
}

/* Any role can copy a badge. So a statement that this role cannot end is no reason to wait, and none is one to fail. */
void
zkl_remote_end_formers(ZklRemote *remote)
{
	Wait		wait = {.may_end = zkl_remote_fill_condition(remote, IS_FORMER)};

	wait.for_processes = psprintf("%s AND " MAY_SIGNAL, wait.may_end);
	if (remote->target.may_watch && may_signal(remote))
		(void) await_end(remote, wait);
}

/* The role tells a hidden process from a later one with its ID. */
void
zkl_remote_await_process(ZklRemote *remote, int64 login)
{
	int64		process = remote->attempt.former_process;
	char	   *hidden = psprintf("(" IS_HIDDEN " AND usesysid::int8 = " INT64_FORMAT ")", login);
	Wait		wait = {.may_end = zkl_remote_fill_condition(remote, IS_FORMER)};
	ZklRows    *left;

	wait.for_processes = psprintf("pid = " INT64_FORMAT " AND (%s OR %s)", process, hidden,
								  zkl_remote_fill_condition(remote, RUNS_JOB));
	left = await_end(remote, wait);
	if (left->nrows > 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("a former attempt of job \"%s\" may still be running in %s", remote->route.job, remote->label),
				 errdetail("Process " INT64_FORMAT " of role \"%s\" has begun the command, and has not ended.",
						   process, left->values[0][PROCESS_ROLE]),
				 zkl_is_true(left->values[0][PROCESS_MAY_BE_ENDED]) ? 0 :
				 errhint("End that process there. For an automatic takeover, keep track_activities on, and let all servers log in there as one role, or grant pg_read_all_stats and pg_signal_backend to their roles.")));
}

/*
 * Returns the condition for a former attempt that is idle and keeps a lock. "holders" is an expression for the text of
 * an array: the processes that have locks of zklock. A role that cannot see the advisory locks must assume one.
 *
 * Any role can copy a badge. So a process counts only if it is the recorded one, or belongs to a role whose processes
 * this one may signal.
 */
static char *
keeps_lock(const ZklRemote *remote, const char *holders)
{
	return psprintf("CASE WHEN %s AND (pid = " INT64_FORMAT " OR " MAY_SIGNAL ") THEN pid = ANY (%s::int[]) OR %s END",
					zkl_remote_fill_condition(remote, IS_IDLE_FORMER), remote->attempt.former_process, holders,
					remote->target.may_see_locks ? HAS_ADVISORY_LOCK : "true");
}

ZklRows *
zkl_remote_add_lock_search(ZklRemote *remote)
{
	const char *holders = "coalesce(nullif(current_setting('" ZKL_HOLDERS_SETTING "', true), ''), '{}')";

	if (!remote->target.may_watch)
		return NULL;
	zkl_remote_become_login(&remote->link);
	return zkl_link_add(&remote->link, SEARCH_COLUMNS,
						psprintf("SELECT %s, EXISTS (SELECT FROM " ZKL_OTHER_CLIENTS " AND %s)",
								 holders, keeps_lock(remote, holders)));
}

void
zkl_remote_free_locks(ZklRemote *remote, const ZklRows *search)
{
	Wait		wait = {.are_idle = true};
	ZklRows    *left;

	/* The recorded process can have been running during the search. */
	if (search == NULL || (!zkl_is_true(search->values[0][SEARCH_HAS_FOUND]) && remote->attempt.former_process == 0))
		return;
	wait.for_processes = wait.may_end = keeps_lock(remote, quote_literal_cstr(search->values[0][SEARCH_HOLDERS]));
	left = await_end(remote, wait);
	if (left->nrows > 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("a former attempt of job \"%s\" may still hold a lock in %s", remote->route.job, remote->label),
				 errdetail("Process %s of role \"%s\" has run the command, and is still connected.",
						   left->values[0][PROCESS_ID], left->values[0][PROCESS_ROLE]),
				 zkl_is_true(left->values[0][PROCESS_MAY_BE_ENDED]) ? 0 :
				 errhint("End that process there. For an automatic takeover, let the role of the user mapping read pg_locks, and terminate that process with pg_terminate_backend.")));
}
