/*-------------------------------------------------------------------------
 *
 * attempt.c
 *	  The steps of one attempt at a tick, for the procedures and for zk_job_begin.
 *
 * choice.c has the steps that precede the lock.
 *
 * A successful attempt reports before it releases the lock, so zk_jobs never takes it for one that
 * has died. A failed attempt releases first, because the coordinator may be the reason.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "storage/lwlock.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/guard/guard.h"
#include "backend/job/choice.h"
#include "backend/job/history.h"
#include "backend/messages.h"
#include "common/encoding.h"
#include "common/settings.h"
#include "shared/shmem.h"

void
zkl_attempt_init(ZklAttempt *attempt, FunctionCallInfo fcinfo)
{
	char		lock[ZKL_NAME_MAX + 1];

	memset(attempt, 0, sizeof(*attempt));
	zkl_name_argument(fcinfo, lock);
	zkl_store_init(&attempt->store, lock, ZKL_STORE_REQUIRED);
	attempt->name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	attempt->horizon = DT_NOEND;
	attempt->lacked = DT_NOBEGIN;
	zkl_copy_utf8(attempt->caller, sizeof(attempt->caller), zkl_server_name);
}

void
zkl_attempt_refuse_holder(const ZklAttempt *attempt, const char *hint)
{
	if (zkl_holds_find(attempt->store.name) != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this backend already holds the lock of job \"%s\"", attempt->name),
				 errhint("%s", hint)));
}

ZklHold *
zkl_attempt_hold(const ZklAttempt *attempt)
{
	ZklHold    *hold = NULL;

	while ((hold = zkl_holds_next(attempt->store.name, hold)) != NULL && hold->token != attempt->token)
		continue;
	return hold;
}

static void
log_limit(const ZklAttempt *attempt, TimestampTz tick)
{
	if (tick != DT_NOBEGIN)
		ereport(LOG,
				(errmsg("zklock: job \"%s\": tick %s is skipped, because it has reached max_attempts", attempt->name,
						timestamptz_to_str(tick)),
				 errhidestmt(true), errhidecontext(true)));
}

bool
zkl_attempt_start(ZklAttempt *attempt)
{
	ZklStore   *store = &attempt->store;
	ZklRecord  *record = &store->record;
	ZklReading	reading = ZKL_READING_CURRENT;
	TimestampTz given_up = DT_NOBEGIN;
	bool		plan_is_outdated;
	bool		starts;

	attempt->started_at = zkl_now();
	do
	{
		zkl_store_read(store);

		/*
		 * The limit also covers a target that hangs while the progress is
		 * read.
		 */
		zkl_entry_limit_time(zkl_attempt_hold(attempt)->entryno, attempt->started_at, record->timeout);

		/*
		 * The last write may have succeeded, and been followed by another
		 * one.
		 */
		if (attempt->started && record->token == attempt->token)
			break;
		attempt->started = false;
		starts = zkl_choice_plan(attempt, reading);
		reading = ZKL_READING_SAME_SNAPSHOT;

		/*
		 * If the lock is certain now, no later holder has written what was
		 * read.
		 */
		zkl_guard_check();
		if (record->unreported && record->retry_delay > 0)
			record->found_dead_at = GetCurrentTimestamp();
		zkl_status_abandon(record);
		plan_is_outdated = zkl_status_enforce_limit(record);
		if (plan_is_outdated)
			given_up = record->tick;
		else if (starts && zkl_choice_has_turn(attempt))
		{
			ZklTurnCall call = zkl_choice_turn_call(attempt, record);

			zkl_status_start(record, &call, attempt->caller, attempt->token);
			attempt->started = true;
			attempt->claim = NULL;
		}
	} while (!zkl_store_write(store) || plan_is_outdated);

	log_limit(attempt, given_up);
	zkl_choice_refuse_off_schedule(attempt);
	if (attempt->started)
		zkl_history_start(store->name, attempt->token, attempt->plan.tick, attempt->caller);
	zkl_choice_warn_of_lack(attempt);
	return attempt->started;
}

bool
zkl_attempt_claim(ZklAttempt *attempt)
{
	attempt->claim = zkl_tick_claim_as_holder(attempt->store.name, attempt->token, attempt->plan.tick,
											  attempt->mode == ZKL_JOB_RETRY,
											  zkl_record_is_scheduled(&attempt->store.record));
	if (attempt->claim == NULL)
	{
		zkl_attempt_end(attempt, ZKL_ENDING_VOID, NULL);
		return false;
	}
	zkl_attempt_warn_of_gap(attempt);
	return true;
}

void
zkl_attempt_warn_of_gap(const ZklAttempt *attempt)
{
	const ZklPlan *plan = &attempt->plan;

	if (plan->gives_up && attempt->progress.unfinished > attempt->progress.skipped_to)
		ereport(WARNING,
				(errmsg("job \"%s\" abandons its unfinished tick %s", attempt->name,
						timestamptz_to_str(attempt->progress.unfinished))));
	if (attempt->progress.has_extra && plan->tick > attempt->progress.skipped_to)
		ereport(WARNING,
				(errmsg("job \"%s\" abandons its added tick %s", attempt->name, timestamptz_to_str(attempt->progress.skipped_to))));
	if (plan->skipped > 0)
		ereport(WARNING,
				(attempt->calendar.pattern.is_cron && plan->skipped == ZKL_CALENDAR_MAX_COUNT ?
				 errmsg("job \"%s\" skips at least %d ticks before %s", attempt->name, ZKL_CALENDAR_MAX_COUNT,
						timestamptz_to_str(plan->tick)) :
				 errmsg_plural("job \"%s\" skips %lld tick before %s", "job \"%s\" skips %lld ticks before %s",
							   plan->skipped, attempt->name, (long long) plan->skipped, timestamptz_to_str(plan->tick)),
				 attempt->lacked == DT_NOBEGIN ? errhint("Set or raise max_delay to run missed ticks later.") : 0));
}

void
zkl_attempt_end(ZklAttempt *attempt, ZklEnding ending, const char *error)
{
	const ZklHold *hold = zkl_attempt_hold(attempt);
	ZklReport	report = {.ending = ending, .token = attempt->token, .now = GetCurrentTimestamp()};
	TimestampTz given_up = DT_NOBEGIN;
	ZklStore	store;

	if (hold != NULL)
		zkl_entry_limit_time(hold->entryno, 0, 0);
	report.caller = zkl_turns_caller(attempt->caller);
	report.duration = Max(zkl_now() - attempt->started_at, 1);
	report.tick_is_over = ending == ZKL_ENDING_DONE || (attempt->mode == ZKL_JOB_NO_RETRY && attempt->claim != NULL);
	if (error != NULL)
		report.error = psprintf("%s: %s", attempt->caller, zkl_guess_utf8(error));
	if (error != NULL && attempt->lacked != DT_NOBEGIN)
		report.error = psprintf("%s; %s", report.error, zkl_choice_describe_lack(attempt));
	attempt->started = false;
	zkl_history_end(attempt->store.name, attempt->token, ending, error);

	if (INTERRUPTS_CAN_BE_PROCESSED())
		zkl_store_init(&store, attempt->store.name, ZKL_STORE_OPTIONAL);
	else
		zkl_store_init_brief(&store, attempt->store.name, attempt->canceled ? ZKL_STORE_GRACE_MS : ZKL_STORE_TIMEOUT_MS,
							 ZKL_STORE_GRACE_MS);
	do
	{
		zkl_store_read(&store);
		zkl_status_report(&store.record, &report);
		if (zkl_status_enforce_limit(&store.record))
			given_up = store.record.tick;
	} while (!zkl_store_write(&store));
	if (!store.failed)
		log_limit(attempt, given_up);
	else
		ereport(LOG,
				(errmsg("zklock: could not record the end of the attempt in the record of job \"%s\"", attempt->name),
				 errhidestmt(true), errhidecontext(true)));
}

void
zkl_attempt_succeed(ZklAttempt *attempt)
{
	ZklHold    *hold = zkl_attempt_hold(attempt);

	zkl_entry_limit_time(hold->entryno, 0, 0);
	zkl_hold_retire(hold);
	zkl_attempt_end(attempt, ZKL_ENDING_DONE, NULL);
	zkl_pending_let_go();
}

/* A loss is still a query cancel here. The guard makes it ZK001 where it leaves the statement. */
static char *
describe_error(const ZklAttempt *attempt, const ErrorData *error)
{
	const ZklHold *hold = zkl_attempt_hold(attempt);
	char	   *lock = zkl_lock_label(attempt->store.name);

	if (hold != NULL && hold->loss == ZKL_LOSS_BROKEN)
		return psprintf("ZK001: %s is lost: it was taken away by %s", lock,
						zkl_text_for_message(zkl_shared->entries[hold->entryno].breaker));
	if (hold != NULL && error->sqlerrcode == ERRCODE_QUERY_CANCELED && !zkl_guard_is_certain(hold))
		return psprintf("ZK001: %s is lost", lock);
	return psprintf("%s: %s", unpack_sql_state(error->sqlerrcode), error->message != NULL ? error->message : "");
}

void
zkl_attempt_release(const ZklAttempt *attempt)
{
	zkl_guard_refresh();
	for (ZklHold *hold; (hold = zkl_holds_next(attempt->store.name, NULL)) != NULL;)
		zkl_hold_drop(hold);
	zkl_pending_let_go();
}

bool
zkl_attempt_abort(ZklAttempt *attempt, const ErrorData *error, const char *remark)
{
	const ZklHold *hold = zkl_attempt_hold(attempt);
	char	   *text;

	/* A broken lock looks like a cancel, but the coordinator has answered. */
	zkl_guard_refresh();
	attempt->canceled = error->sqlerrcode == ERRCODE_QUERY_CANCELED && (hold == NULL || hold->loss != ZKL_LOSS_BROKEN);
	text = attempt->started ? describe_error(attempt, error) : NULL;
	zkl_attempt_release(attempt);
	if (text == NULL)
		return false;

	/*
	 * The report precedes the abort, so that a client that sees the error
	 * finds it in zk_jobs. The failed code may have left LWLocks, which the
	 * abort would release first too. A second error would hide this one.
	 */
	HOLD_INTERRUPTS();
	LWLockReleaseAll();
	zkl_attempt_end(attempt, ZKL_ENDING_FAILED, remark != NULL ? psprintf("%s; %s", text, remark) : text);
	RESUME_INTERRUPTS();
	return true;
}
