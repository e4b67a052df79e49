/*-------------------------------------------------------------------------
 *
 * queue.c
 *	  Acquire a job's lock, also beside other holders.
 *
 * Programs can take the job's lock too, as the writers of a guarded table do. If they take it in turn, a try
 * never finds it free. A call therefore joins the queue, but leaves it as soon as an attempt has the lock.
 *
 * The holder can be a caller that has yet to record its attempt. So the call keeps reading the job record while
 * it waits. The record alone is not enough, because it also shows an attempt that has died.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "storage/proc.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "backend/inquire.h"
#include "backend/job/attempt.h"
#include "backend/lock/acquire.h"

/* A call waits this long for one holder, and this long in all. zklock-run expects an answer within 10 s. */
#define HOLDER_PATIENCE		ZKL_MS(2000)
#define QUEUE_PATIENCE		ZKL_MS(5000)

typedef struct Watch
{
	const ZklStore *store;		/* has the record from before the try */
	ZklTime		until;
	int64		holder;			/* its token; 0 = none */
	ZklTime		holder_since;
} Watch;

/* Returns false if the coordinator does not answer. */
static bool
read_holder(Watch *watch)
{
	ZklQuestion question = {.kind = ZKL_QUESTION_HOLDERS};
	ZklDesk    *answer;
	bool		is_known;

	question.note.len = (int) strlcpy(question.note.data, watch->store->name, sizeof(question.note.data)) + 1;
	answer = zkl_inquire_quietly(&question, ZKL_STORE_TIMEOUT_MS);
	if (answer == NULL)
		return false;
	is_known = answer->result == ZKL_ANSWER_OK;
	if (is_known && answer->rows[0].token != watch->holder)
	{
		watch->holder = answer->rows[0].token;
		watch->holder_since = zkl_now();
	}
	pfree(answer);
	return is_known;
}

/* Is it certain that no attempt has started since the call read the record? */
static bool
has_no_new_attempt(const Watch *watch)
{
	ZklStore	store;

	zkl_store_init(&store, watch->store->name, ZKL_STORE_OPTIONAL);
	zkl_store_peek(&store);
	return !store.failed && store.record.token == watch->store->record.token;
}

static bool
is_worth_waiting(void *argument)
{
	Watch	   *watch = argument;

	if (zkl_now() >= watch->until || !read_holder(watch))
		return false;
	if (watch->holder != 0 && watch->holder == watch->store->record.token)
		return false;
	return zkl_now() - watch->holder_since < HOLDER_PATIENCE && has_no_new_attempt(watch);
}

/* The wait must not turn the outcome "busy" into a timeout. One statement can call many jobs, so all share the half. */
static ZklTime
longest_wait(void)
{
	ZklTime		longest = QUEUE_PATIENCE;

	if (get_timeout_active(STATEMENT_TIMEOUT))
	{
		TimestampTz end = get_timeout_finish_time(STATEMENT_TIMEOUT);
		long		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);

		longest = Min(longest, ZKL_MS(left - StatementTimeout / 2));
	}
	if (LockTimeout > 0)
		longest = Min(longest, ZKL_MS(LockTimeout));
	return longest;
}

bool
zkl_attempt_acquire(ZklAttempt *attempt)
{
	ZklCall    *call = &attempt->call;
	Watch		watch = {.store = &attempt->store, .until = zkl_now() + longest_wait(), .holder_since = zkl_now()};
	ZklPatience patience = {.goes_on = is_worth_waiting, .argument = &watch};

	call->token = zkl_acquire_for_job(attempt->store.name, call->has_target);
	if (call->token == 0 && is_worth_waiting(&watch))
		call->token = zkl_queue_for_job(attempt->store.name, call->has_target, &patience);
	if (call->token == 0)
		zkl_attempt_found_busy(attempt);
	return call->token != 0;
}
