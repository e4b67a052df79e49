/*-------------------------------------------------------------------------
 *
 * lock_queue.c
 *	  Read a lock's queue from the coordinator: zk_lock_queue().
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <inttypes.h>

#include "funcapi.h"
#include "utils/builtins.h"

#include "backend/admin/lock_queue.h"
#include "backend/args.h"
#include "backend/functions.h"
#include "backend/inquire.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "backend/row.h"
#include "common/errors.h"
#include "common/settings.h"
#include "shared/shmem.h"

ZKL_SQL_FUNCTION(zkl_lock_queue);

/* A lock's name, or that of one of a semaphore's directories. */
void
zkl_queue_argument(FunctionCallInfo fcinfo, char name[ZKL_NAME_MAX + 1])
{
	char	   *given;
	size_t		stem;

	zkl_require_argument(fcinfo, 0, "lock name");
	given = text_to_cstring(PG_GETARG_TEXT_PP(0));
	stem = zkl_name_stem(given, strlen(given));
	zkl_check_shown_name(pnstrdup(given, stem), name);
	if (strlcat(name, given + stem, ZKL_NAME_MAX + 1) > ZKL_NAME_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("lock name is too long")));
}

/*
 * The contenders for a lock, of which there may be none. "looks": for a user who only
 * looks, of whom there may be many; else for an operator.
 */
ZklDesk *
zkl_ask_for_queue(const char *name, bool looks)
{
	ZklQuestion question = {.kind = ZKL_QUESTION_QUEUE};
	ZklDesk    *answer;

	strlcpy(question.name, name, sizeof(question.name));
	answer = zkl_inquire(&question, looks, INQUIRY_TIMEOUT_MS);
	if (answer->result == ZKL_ANSWER_NOTHING_THERE)
		answer->nrows = 0;
	else if (answer->result != ZKL_ANSWER_OK)
		zkl_raise_rejected(answer, psprintf("to list the queue of %s", zkl_lock_label(name)));
	return answer;
}

const char *
zkl_contender_mode(ZklContenderKind kind)
{
	switch (kind)
	{
		case ZKL_CONTENDER_LOCK:
			return "exclusive";
		case ZKL_CONTENDER_READ:
			return "read";
		case ZKL_CONTENDER_WRITE:
			return "write";
		case ZKL_CONTENDER_NONE:
			break;
	}
	return "lease";
}

/* How many leases has the semaphore? Curator's clients do not say, and ours do. 0 = nobody does. */
static int
leases_of(const ZklDesk *queue)
{
	int			leases = 0;

	for (int i = 0; i < queue->nrows; i++)
		leases = Max(leases, queue->rows[i].data.permits);
	return leases;
}

/*
 * Does row i hold the lock: does no earlier row conflict with it? Rows are sorted by
 * their places; equal places are a write lock and what it was downgraded to.
 */
bool
zkl_row_holds(const ZklDesk *queue, int i)
{
	const ZklContenderRow *mine = &queue->rows[i];
	ZklMode		mode = mine->kind == ZKL_CONTENDER_READ ? ZKL_MODE_READ : ZKL_MODE_WRITE;
	int			leases = mine->data.permits != 0 ? mine->data.permits : leases_of(queue);
	int			before = 0;

	for (int j = 0; j < i; j++)
	{
		const ZklContenderRow *other = &queue->rows[j];

		if (other->token == 0)
			continue;
		before++;
		if (mine->kind != ZKL_CONTENDER_NONE && other->place != mine->place &&
			zkl_mode_conflicts(mode, other->kind))
			return false;
	}
	return mine->kind != ZKL_CONTENDER_NONE || leases == 0 || before < leases;
}

/* zk_lock_queue(name text) returns setof record */
Datum
zkl_lock_queue(PG_FUNCTION_ARGS)
{
	static const char *const columns[] = {
		"position", "holds", "mode", "server", "pid", "database", "username", "application",
		"asked_at", "token", "session", "node", "czxid", "zookeeper_session", NULL
	};
	char		name[ZKL_NAME_MAX + 1];
	ZklDesk    *queue;
	ZklRow		row = {.columns = columns};
	int			position = 0;

	zkl_require_preload();
	zkl_queue_argument(fcinfo, name);
	queue = zkl_ask_for_queue(name, true);
	InitMaterializedSRF(fcinfo, 0);
	for (int i = 0; i < queue->nrows; i++)
	{
		ZklContenderRow *contender = &queue->rows[i];

		if (contender->token == 0)
			continue;			/* gone by the time we looked at it */
		zkl_row_put(&row, Int32GetDatum(++position));
		zkl_row_put(&row, BoolGetDatum(zkl_row_holds(queue, i)));
		zkl_row_put_text(&row, zkl_contender_mode(contender->kind));
		zkl_row_put_text(&row, contender->data.server);
		if (contender->data.pid > 0)
			zkl_row_put(&row, Int32GetDatum(contender->data.pid));
		else
			zkl_row_put_null(&row);
		zkl_row_put_text(&row, contender->data.database);
		zkl_row_put_text(&row, contender->data.user);
		zkl_row_put_text(&row, contender->data.application);
		if (contender->created != 0)
			zkl_row_put(&row, TimestampTzGetDatum((TimestampTz) contender->created * 1000 - ZKL_EPOCHS_APART));
		else
			zkl_row_put_null(&row);
		zkl_row_put_int(&row, contender->token);
		zkl_row_put_text(&row, psprintf("0x%" PRIx64, (uint64) contender->session));
		zkl_row_put_text(&row, contender->contender);
		zkl_row_put_alias(&row, "token");
		zkl_row_put_alias(&row, "session");
		zkl_row_finish(fcinfo, &row);
	}
	if (queue->contenders > queue->nrows)
		ereport(NOTICE,
				(errmsg("%d contenders are in the queue of %s, but only the first %d are shown",
						queue->contenders, zkl_lock_label(name), queue->nrows)));
	return (Datum) 0;
}
