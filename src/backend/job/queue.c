/*-------------------------------------------------------------------------
 *
 * queue.c
 *	  Acquire a job's lock, also beside other holders.
 *
 * Programs can take the job's lock too, as the writers of a guarded table do. If they take it in turn, a try
 * never finds it free. A call therefore joins the queue, and keeps its place while the queue advances. Nobody
 * overtakes it, so that wait is bounded. It leaves as soon as an attempt has the lock.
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
#include "backend/messages.h"
#include "common/compat.h"
#include "common/settings.h"

/* A call waits this long for one holder. */
#define HOLDER_PATIENCE		ZKL_MS(2000)

/* zklock-run gives a server up after 10 s without an answer or a notice. */
#define NOTICE_PERIOD		ZKL_MS(5000)

typedef struct Watch
{
	const ZklStore *store;		/* has the record from before the try */
	ZklTime		until;
	ZklTime		notice_at;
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

static void
report_wait(Watch *watch)
{
	if (zkl_now() < watch->notice_at)
		return;
	watch->notice_at = zkl_now() + NOTICE_PERIOD;
	ereport(NOTICE,
			(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
			 errmsg("job \"%s\" is waiting behind other holders of its lock", zkl_text_for_message(watch->store->name)),
			 errhidecontext(true)));
}

static bool
is_worth_waiting(void *argument)
{
	Watch	   *watch = argument;

	report_wait(watch);
	if (zkl_now() >= watch->until || !read_holder(watch))
		return false;
	if (watch->holder != 0 && watch->holder == watch->store->record.token)
		return false;
	return zkl_now() - watch->holder_since < HOLDER_PATIENCE && has_no_new_attempt(watch);
}

/* Returns when half of a timeout of this many milliseconds is over, or PG_INT64_MAX if it is not active. */
static ZklTime
middle_of(TimeoutId timeout, int ms)
{
	long		left;

	if (ms <= 0 || !get_timeout_active(timeout))
		return PG_INT64_MAX;
	left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), get_timeout_finish_time(timeout));
	return zkl_now() + ZKL_MS(left - ms / 2);
}

/* The wait must not turn the outcome "busy" into a timeout. One statement can call many jobs, so all share the half. */
static ZklTime
end_of_wait(void)
{
	ZklTime		of_statement = middle_of(STATEMENT_TIMEOUT, StatementTimeout);
	ZklTime		of_transaction = middle_of(ZKL_TRANSACTION_TIMEOUT, ZKL_TRANSACTION_TIMEOUT_MS);
	ZklTime		end = Min(of_statement, of_transaction);
	ZklTime		now = zkl_now();

	if (LockTimeout > 0)
		end = Min(end, now + ZKL_MS(LockTimeout));
	if (zkl_acquire_timeout > 0)
		end = Min(end, now + ZKL_MS(zkl_acquire_timeout));
	return end;
}

bool
zkl_attempt_acquire(ZklAttempt *attempt)
{
	ZklCall    *call = &attempt->call;
	Watch		watch = {.store = &attempt->store, .until = end_of_wait(), .notice_at = zkl_now() + NOTICE_PERIOD,
	.holder_since = zkl_now()};
	ZklPatience patience = {.goes_on = is_worth_waiting, .argument = &watch};

	call->token = zkl_acquire_for_job(attempt->store.name, call->has_target);
	if (call->token == 0 && is_worth_waiting(&watch))
		call->token = zkl_queue_for_job(attempt->store.name, call->has_target, &patience);
	if (call->token == 0)
		zkl_attempt_found_busy(attempt);
	return call->token != 0;
}
