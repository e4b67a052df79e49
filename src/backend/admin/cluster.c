/*-------------------------------------------------------------------------
 *
 * cluster.c
 *	  List the locks and jobs of all servers: zk_cluster_locks(), zk_cluster_jobs().
 *
 * The backend has one query at the coordinator at a time, for a page of names or
 * for one queue, and leaves its mailbox to other backends in between. The
 * result is therefore no snapshot.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "funcapi.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "backend/admin/lock_queue.h"
#include "backend/functions.h"
#include "backend/inquire.h"
#include "backend/messages.h"
#include "backend/notes.h"
#include "backend/preconditions.h"
#include "backend/row.h"
#include "common/errors.h"
#include "common/settings.h"
#include "common/ticks.h"
#include "shared/shmem.h"

typedef struct Listing Listing;

struct Listing
{
	FunctionCallInfo fcinfo;
	ZklQuestionKind kind;
	void		(*put_item) (Listing *listing, const ZklListItem *item);
	MemoryContext item_context; /* reset after each item */
	int			max_rows;
	int			rows;
	bool		cut;			/* there is a row beyond max_rows */
};

ZKL_SQL_FUNCTION(zkl_cluster_locks);
ZKL_SQL_FUNCTION(zkl_cluster_jobs);

/* Returns the first argument as UTF-8, or raises an error if no name can begin with it. */
static char *
prefix_argument(FunctionCallInfo fcinfo)
{
	char	   *given = text_to_cstring(PG_GETARG_TEXT_PP(0));
	char	   *prefix = pg_server_to_any(given, (int) strlen(given), PG_UTF8);
	size_t		len = strlen(prefix);

	if (!zkl_is_queue_name(prefix, len) && zkl_name_check(psprintf("%s_", prefix), len + 1) != ZKL_NAME_OK)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("no name can begin with \"%.*s\"", pg_mbcliplen(given, (int) strlen(given), 64), given),
				 errhint("Specify the beginning of a name, without zklock.root, such as \"billing/\".")));
	return prefix;
}

/* Counts a row. Returns false if it is beyond the limit. */
static bool
begin_row(Listing *listing)
{
	listing->cut = listing->rows == listing->max_rows;
	if (!listing->cut)
		listing->rows++;
	return !listing->cut;
}

/* One name that an ACL hides must not hide the others. */
static void
warn_of_denied(const char *name)
{
	ereport(WARNING,
			(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			 errmsg("%s denies access to \"%s\", which is not listed", zkl_coordinator_name(),
					zkl_text_for_message(name)),
			 zkl_errhint_access()));
}

static void
raise_refused(const ZklQuestion *question, const ZklDesk *answer)
{
	zkl_raise_rejected(answer, psprintf("to list \"%s\"", zkl_text_for_message(question->name)));
}

/* Returns the queue, which is empty if it is gone or hidden. */
static ZklDesk *
read_queue(const char *name)
{
	ZklQuestion question = {.kind = ZKL_QUESTION_QUEUE};
	ZklDesk    *queue;

	strlcpy(question.name, name, sizeof(question.name));
	queue = zkl_inquire(&question, true, INQUIRY_TIMEOUT_MS);
	if (queue->result == ZKL_ANSWER_DENIED)
		warn_of_denied(name);
	else if (queue->result == ZKL_ANSWER_REFUSED)
		raise_refused(&question, queue);
	if (queue->result != ZKL_ANSWER_OK)
		queue->nrows = queue->contenders = 0;
	return queue;
}

/* Whether the name is that of a semaphore's directory with this suffix. */
static bool
has_suffix(const char *name, const char *suffix)
{
	const char *slash = strrchr(name, '/');

	return slash != NULL && strcmp(slash, suffix) == 0;
}

/* Returns the number of waiters, or -1 if the holders fill the part of the queue that was read. */
static int
count_waiters(const char *name, const ZklDesk *queue)
{
	int			waiters = 0;

	/* All waiters for a semaphore are in the queue of its mutex. */
	if (has_suffix(name, ZKL_SEMAPHORE_LEASES))
		return read_queue(psprintf("%.*s%s", (int) (strrchr(name, '/') - name), name, ZKL_SEMAPHORE_LOCKS))->contenders;

	for (int i = 0; i < queue->nrows; i++)
		waiters += queue->rows[i].token != 0 && !zkl_row_holds(queue, i);
	if (waiters == 0 && queue->contenders > queue->nrows)
		return -1;
	return waiters + queue->contenders - queue->nrows;
}

static void
put_positive(ZklRow *row, int value)
{
	if (value > 0)
		zkl_row_put(row, Int32GetDatum(value));
	else
		zkl_row_put_null(row);
}

static void
put_holder(Listing *listing, const char *name, const ZklContenderRow *holder, int waiters)
{
	ZklRow		row = {.n = 0};

	zkl_row_put_lock_name(&row, name);
	zkl_row_put_text(&row, zkl_contender_mode(holder->kind));
	zkl_row_put_text(&row, holder->data.server);
	put_positive(&row, holder->data.pid);
	zkl_row_put_text(&row, holder->data.database);
	zkl_row_put_text(&row, holder->data.user);
	zkl_row_put_text(&row, holder->data.application);
	if (holder->created != 0)
	{
		TimestampTz asked_at = holder->created * 1000 - ZKL_EPOCHS_APART;

		zkl_row_put(&row, TimestampTzGetDatum(asked_at));
		zkl_row_put_interval(&row, Max(GetCurrentTimestamp() - asked_at, 0));
	}
	else
	{
		zkl_row_put_null(&row);
		zkl_row_put_null(&row);
	}
	if (waiters >= 0)
		zkl_row_put(&row, Int32GetDatum(waiters));
	else
		zkl_row_put_null(&row);
	zkl_row_put_int(&row, holder->token);
	zkl_row_finish(listing->fcinfo, &row);
}

/* One row for each holder. */
static void
put_lock(Listing *listing, const ZklListItem *item)
{
	ZklDesk    *queue;
	int			waiters;

	if (has_suffix(item->name, ZKL_SEMAPHORE_LOCKS))
		return;
	queue = read_queue(item->name);
	waiters = count_waiters(item->name, queue);
	for (int i = 0; i < queue->nrows; i++)
	{
		if (queue->rows[i].token == 0 || !zkl_row_holds(queue, i))
			continue;
		if (!begin_row(listing))
			return;
		put_holder(listing, item->name, &queue->rows[i], waiters);
	}
	if (queue->contenders > queue->nrows && queue->nrows > 0 && zkl_row_holds(queue, queue->nrows - 1))
		ereport(NOTICE,
				(errmsg("only the first %d holders of %s are shown", queue->nrows, zkl_lock_label(item->name))));
}

static void
put_tick(ZklRow *row, bool present, int64 tick)
{
	if (present)
		zkl_row_put(row, TimestampTzGetDatum(tick - ZKL_EPOCHS_APART));
	else
		zkl_row_put_null(row);
}

static void
put_job(Listing *listing, const ZklListItem *item)
{
	ZklRow		row = {.n = 0};
	ZklTicks	ticks = {0};

	if (!begin_row(listing))
		return;
	if (!zkl_notes_read_ticks(item->data, item->len, &ticks))
	{
		ereport(WARNING,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the tick record of job \"%s\" was not written by zklock", zkl_text_for_message(item->name)),
				 errhint("Find out which ticks were done, and set the latest one with zk_tick_reset.")));
		memset(&ticks, 0, sizeof(ticks));
	}
	zkl_row_put_lock_name(&row, item->name);
	put_tick(&row, ticks.has_over, ticks.over);
	put_tick(&row, ticks.has_unfinished, ticks.unfinished);
	zkl_row_put_text(&row, ticks.by.server);
	put_positive(&row, ticks.by.pid);
	zkl_row_put_text(&row, ticks.by.user);
	zkl_row_finish(listing->fcinfo, &row);
}

/* Lists the names with the prefix, depth first, until the list is cut. */
static void
list_prefix(Listing *listing, const char *prefix)
{
	ZklQuestion question = {.kind = listing->kind};

	check_stack_depth();
	strlcpy(question.name, prefix, sizeof(question.name));
	do
	{
		ZklDesk    *page = zkl_inquire(&question, true, INQUIRY_TIMEOUT_MS);

		if (page->result != ZKL_ANSWER_OK)
			raise_refused(&question, page);
		for (int i = 0; i < page->nitems && !listing->cut; i++)
		{
			const ZklListItem *item = &page->items[i];
			MemoryContext outer = MemoryContextSwitchTo(listing->item_context);
			char		below[ZKL_NAME_MAX + 1];

			CHECK_FOR_INTERRUPTS();
			if (item->denied)
				warn_of_denied(item->name);
			if (item->exists)
				listing->put_item(listing, item);
			MemoryContextSwitchTo(outer);
			MemoryContextReset(listing->item_context);

			if (item->has_subdirectories && !listing->cut &&
				snprintf(below, sizeof(below), "%s/", item->name) < ZKL_NAME_MAX)
				list_prefix(listing, below);
		}
		strlcpy(question.cursor, page->cursor, sizeof(question.cursor));
		pfree(page);
	} while (question.cursor[0] != '\0' && !listing->cut);
}

/* Both functions have the arguments (prefix text, max_rows integer). */
static Datum
run_listing(Listing *listing)
{
	FunctionCallInfo fcinfo = listing->fcinfo;
	char	   *prefix;

	zkl_require_preload();
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("prefix and max_rows must not be null")));
	prefix = prefix_argument(fcinfo);
	listing->max_rows = PG_GETARG_INT32(1);
	if (listing->max_rows < 1)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("max_rows must be at least 1")));

	InitMaterializedSRF(fcinfo, 0);
	listing->item_context = AllocSetContextCreate(CurrentMemoryContext, "zklock listing", ALLOCSET_DEFAULT_SIZES);
	list_prefix(listing, prefix);
	MemoryContextDelete(listing->item_context);
	if (listing->cut)
		ereport(NOTICE,
				(errmsg_plural("the list was truncated after %d row", "the list was truncated after %d rows",
							   listing->rows, listing->rows),
				 errhint("Specify a longer prefix, or increase max_rows.")));
	return (Datum) 0;
}

/* zk_cluster_locks(prefix text, max_rows integer) returns setof record */
Datum
zkl_cluster_locks(PG_FUNCTION_ARGS)
{
	Listing		listing = {.fcinfo = fcinfo, .kind = ZKL_QUESTION_LIST_LOCKS, .put_item = put_lock};

	return run_listing(&listing);
}

/* zk_cluster_jobs(prefix text, max_rows integer) returns setof record */
Datum
zkl_cluster_jobs(PG_FUNCTION_ARGS)
{
	Listing		listing = {.fcinfo = fcinfo, .kind = ZKL_QUESTION_LIST_JOBS, .put_item = put_job};

	return run_listing(&listing);
}
