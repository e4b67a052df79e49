/*-------------------------------------------------------------------------
 *
 * history.c
 *	  Write one line to the server log for each attempt at a tick.
 *
 * An attempt is identified by the job's name and its lock's token. Names are UTF-8.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "lib/ilist.h"
#include "storage/ipc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "backend/job/attempt.h"
#include "backend/messages.h"
#include "common/clock.h"
#include "common/encoding.h"
#include "common/lockname.h"

/* In TopMemoryContext. */
typedef struct Started
{
	dlist_node	link;
	char		job[ZKL_NAME_MAX + 1];
	int64		token;
	TimestampTz tick;
	char		caller[ZKL_CALLER_SIZE];
	ZklTime		since;
} Started;

static dlist_head running = DLIST_STATIC_INIT(running);

static void
log_end(Started *attempt, ZklEnding ending, const char *error)
{
	dlist_delete(&attempt->link);
	ereport(LOG,
			(errmsg("zklock: job \"%s\": tick %s %s after %.3f s, caller \"%s\"%s%s", zkl_text_for_message(attempt->job),
					timestamptz_to_str(attempt->tick),
					ending == ZKL_ENDING_DONE ? "done" : ending == ZKL_ENDING_FAILED ? "failed" : "not started",
					(double) (zkl_now() - attempt->since) / USECS_PER_SEC, zkl_text_for_message(attempt->caller),
					error != NULL ? ": " : "", error != NULL ? zkl_show_bytes(error, ZKL_TEXT_MESSAGE) : ""),
			 errhidestmt(true), errhidecontext(true)));
	pfree(attempt);
}

static void
log_at_exit(int code, Datum arg)
{
	while (!dlist_is_empty(&running))
		log_end(dlist_head_element(Started, link, &running), ZKL_ENDING_FAILED, "the connection has ended");
}

void
zkl_history_start(const char *job, int64 token, TimestampTz tick, const char *caller)
{
	static bool registered = false;
	Started    *attempt = MemoryContextAlloc(TopMemoryContext, sizeof(Started));

	/*
	 * Unlike the list of before_shmem_exit(), this one has no temporary
	 * entries.
	 */
	if (!registered)
		on_shmem_exit(log_at_exit, (Datum) 0);
	registered = true;
	strlcpy(attempt->job, job, sizeof(attempt->job));
	attempt->token = token;
	attempt->tick = tick;
	strlcpy(attempt->caller, caller, sizeof(attempt->caller));
	attempt->since = zkl_now();
	dlist_push_head(&running, &attempt->link);
}

void
zkl_history_end(const char *job, int64 token, ZklEnding ending, const char *error)
{
	dlist_iter	iter;

	dlist_foreach(iter, &running)
	{
		Started    *attempt = dlist_container(Started, link, iter.cur);

		if (attempt->token == token && strcmp(attempt->job, job) == 0)
		{
			log_end(attempt, ending, error);
			return;
		}
	}
}
