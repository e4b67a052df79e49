/*-------------------------------------------------------------------------
 *
 * choice.c
 *	  Choose the tick that a caller may run, and decide whether it has its turn.
 *
 * This file has the steps of attempt.h that precede the lock.
 *
 * Each decision reads the job record first and the progress second. A conditional write of the record
 * therefore never stores progress that is older than the record's latest attempt.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/spi.h"
#include "utils/timestamp.h"

#include "backend/job/choice.h"
#include "backend/job/stored.h"
#include "backend/job/target.h"

static void
read_progress(ZklAttempt *attempt, bool may_be_stale)
{
	ZklProgress *progress = &attempt->progress;
	TimestampTz last = DT_NOBEGIN;
	TimestampTz unfinished = DT_NOBEGIN;

	if (OidIsValid(attempt->target))
		(void) zkl_target_last_tick(attempt->target, attempt->name, &last);
	else
		zkl_tick_progress(attempt->store.name, may_be_stale, &last, &unfinished);
	progress->has_last = last != DT_NOBEGIN;
	progress->last = last;
	progress->has_unfinished = unfinished != DT_NOBEGIN;
	progress->unfinished = unfinished;
}

/* Plans the ticks after "skipped_to". */
static void
make_plan(ZklAttempt *attempt, TimestampTz skipped_to)
{
	attempt->progress.has_skip = skipped_to != DT_NOBEGIN;
	attempt->progress.skipped_to = skipped_to;
	attempt->progress.has_extra = attempt->uses_stored && zkl_status_has_extra(&attempt->store.record);
	attempt->planned_at = GetCurrentTimestamp();
	attempt->plan = zkl_calendar_plan(&attempt->calendar, &attempt->progress, attempt->mode != ZKL_JOB_NO_RETRY,
									  attempt->planned_at, attempt->horizon);
}

void
zkl_choice_refuse_off_schedule(const ZklAttempt *attempt)
{
	if (attempt->plan.verdict == ZKL_VERDICT_OFF_SCHEDULE && !attempt->store.record.paused)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the last tick of job \"%s\" is not in this schedule", attempt->name),
				 errdetail("The last tick is %s.", timestamptz_to_str(attempt->plan.tick)),
				 errhint("To change a schedule, set first_at to its first new tick, %s. "
						 "If the record was reset to another time, or the time zone data has changed, set it to a tick of the schedule with %s.%s",
						 attempt->uses_stored ? "with zk_job_schedule" : "on all servers",
						 OidIsValid(attempt->target) ? "zk_fence_once_reset in the target" : "zk_tick_reset",
						 attempt->uses_stored ? " If it was an added tick, call zk_job_skip with it." : "")));
}

/* Returns true if the plan has a tick to run. Otherwise it sets the outcome. */
static bool
accept_plan(ZklAttempt *attempt)
{
	attempt->outcome = attempt->plan.verdict == ZKL_VERDICT_TOO_LATE ? "too late" : "not due";
	return attempt->plan.verdict == ZKL_VERDICT_RUN;
}

/* Another mode would keep the progress elsewhere, or by other rules, and could repeat ticks. */
static void
check_mode(const ZklAttempt *attempt)
{
	ZklJobMode	stored = attempt->store.record.mode;

	if (attempt->mode == stored && OidIsValid(attempt->target) == (stored == ZKL_JOB_TARGET))
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("this call does not match the mode \"%s\" of job \"%s\"", zkl_job_modes[stored], attempt->name),
			 errdetail("A call in another mode could repeat ticks."),
			 attempt->is_client ? errhint("Run a job with a target with zk_job_run_due.") :
			 stored == ZKL_JOB_TARGET ? errhint("Specify the argument \"target\".") :
			 OidIsValid(attempt->target) ? errhint("Omit the argument \"target\", or change the mode with zk_job_schedule.") :
			 errhint("Change the argument \"retry\", or call zk_job_run_due.")));
}

/* Plans a call of zk_job_run, whose own calendar must agree with the stored one. */
static void
plan_within_stored(ZklAttempt *attempt, const ZklCalendar *stored)
{
	const ZklRecord *record = &attempt->store.record;
	ZklPlan		own;

	make_plan(attempt, DT_NOBEGIN);
	own = attempt->plan;
	make_plan(attempt, Max(record->skipped_to, record->first_at != DT_NOBEGIN ? record->first_at - 1 : DT_NOBEGIN));
	if (attempt->plan.verdict == ZKL_VERDICT_RUN)
		own = attempt->plan;
	if (own.verdict == ZKL_VERDICT_RUN && !zkl_calendar_has_tick(stored, own.tick))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("tick %s is not in the stored schedule of job \"%s\"", timestamptz_to_str(own.tick), attempt->name),
				 errdetail("The stored schedule is \"%s\" in time zone \"%s\".", record->schedule, record->zone),
				 errhint("Call zk_job_run_due, which uses the stored schedule and its first_at.")));
}

char *
zkl_choice_describe_lack(const ZklAttempt *attempt)
{
	return psprintf("the target lacks the finished tick %s", timestamptz_to_str(attempt->lacked));
}

/* Reads the progress, and applies it to the job record in memory. */
static void
apply_progress(ZklAttempt *attempt, ZklReading reading)
{
	ZklRecord  *record = &attempt->store.record;
	uint32		caller = zkl_turns_caller(attempt->caller);
	TimestampTz now;

	read_progress(attempt, reading == ZKL_READING_STALE);
	now = GetCurrentTimestamp();
	if (OidIsValid(attempt->target) && zkl_status_target_lacks(record, attempt->progress.last))
	{
		if (reading == ZKL_READING_CURRENT)
			attempt->lacked = record->last_tick;
		if (attempt->lacked != DT_NOBEGIN)
			zkl_status_note_lack(record, caller, psprintf("%s: %s", attempt->caller, zkl_choice_describe_lack(attempt)), now);
	}
	if (zkl_status_is_future(attempt->progress.unfinished, now))
		zkl_status_note_recurring(record,
								  "an unfinished tick is in the future; correct the clocks, and set a past tick with zk_tick_reset",
								  now);
	zkl_status_correct(record, attempt->progress.last, caller, now);
}

/* Returns the latest tick that is due, when the plan is too late for it. */
static TimestampTz
missed_tick(const ZklAttempt *attempt)
{
	TimestampTz tick = zkl_calendar_latest(&attempt->calendar, Min(attempt->planned_at, attempt->horizon));

	return attempt->progress.has_extra ? Max(tick, attempt->progress.skipped_to) : tick;
}

/* Says why the job is overdue, unless an error already does. */
static void
note_missed_tick(ZklAttempt *attempt)
{
	ZklRecord  *record = &attempt->store.record;
	TimestampTz tick = missed_tick(attempt);

	if (record->failures == 0 && !record->unreported && record->error_at < tick)
		zkl_status_note(record, psprintf("%s: too late for tick %s, which is older than max_delay", attempt->caller,
										 timestamptz_to_str(tick)), attempt->planned_at);
}

void
zkl_choice_warn_of_lack(ZklAttempt *attempt)
{
	if (attempt->lacked == DT_NOBEGIN || attempt->warned_of_lack)
		return;
	attempt->warned_of_lack = true;
	ereport(WARNING,
			(errmsg("the target of job \"%s\" lacks the finished tick %s", attempt->name, timestamptz_to_str(attempt->lacked)),
			 errdetail("The open ticks that it lacks run again."),
			 errhint("Unless the ticks were reset on purpose, check that all servers have the same target, and that it has not lost data.")));
}

bool
zkl_choice_plan(ZklAttempt *attempt, ZklReading reading)
{
	ZklStore   *store = &attempt->store;
	ZklRecord  *record = &store->record;
	bool		scheduled = zkl_record_is_scheduled(record);
	ZklCalendar stored;

	zkl_store_require_valid(store);
	if (attempt->uses_stored)
		zkl_store_require_schedule(store);
	if (scheduled)
		(void) zkl_stored_calendar(record, store->name, ERROR, &stored);
	if (attempt->uses_stored)
	{
		attempt->calendar = stored;
		attempt->mode = record->mode;
	}
	if (scheduled)
		check_mode(attempt);

	/* The target of a paused job may be down for maintenance. */
	if (!record->paused || !OidIsValid(attempt->target))
		apply_progress(attempt, reading);
	if (record->paused)
	{
		attempt->outcome = "paused";
		return false;
	}
	if (scheduled && !attempt->uses_stored)
		plan_within_stored(attempt, &stored);
	else
		make_plan(attempt, record->skipped_to);
	if (attempt->plan.verdict == ZKL_VERDICT_TOO_LATE)
		note_missed_tick(attempt);

	/* Only now, because the record's last tick belonged to its old mode. */
	if (!scheduled)
		record->mode = attempt->mode;
	return accept_plan(attempt);
}

ZklTurnCall
zkl_choice_turn_call(const ZklAttempt *attempt, const ZklRecord *record)
{
	ZklTurnCall call = {.caller = zkl_turns_caller(attempt->caller), .tick = attempt->plan.tick, .now = attempt->planned_at};

	call.strict = !zkl_record_is_scheduled(record);
	call.closes_at = zkl_calendar_closes_at(&attempt->calendar, call.tick);
	call.in_backlog = record->failures > 1 && record->tick < call.tick &&
		zkl_calendar_next(&attempt->calendar, call.tick) <= call.now;
	return call;
}

/* Registers the caller as waiting, unless it has made the latest attempt. */
static void
wait_behind_attempt(ZklAttempt *attempt)
{
	ZklRecord  *record = &attempt->store.record;
	ZklTurnCall call = zkl_choice_turn_call(attempt, record);

	if (strcmp(record->caller, attempt->caller) != 0)
		zkl_turns_busy(&record->turns, &call);
}

bool
zkl_choice_has_turn(ZklAttempt *attempt)
{
	ZklRecord  *record = &attempt->store.record;
	ZklTurnCall call = zkl_choice_turn_call(attempt, record);

	if (zkl_status_is_delayed(record, call.tick, call.now))
		wait_behind_attempt(attempt);
	else if (!zkl_turns_yield(&record->turns, &call))
		return true;
	attempt->outcome = "busy";
	return false;
}

/*
 * A caller yields without the lock, which it would keep from the waiting one. But only the lock
 * tells whether an unreported attempt has ended.
 *
 * In mode "no retry", a tick is over as soon as it starts. The other callers find nothing due, so
 * they must begin to wait without an open tick.
 */
static bool
may_try_lock(ZklAttempt *attempt, ZklReading reading)
{
	const ZklRecord *record = &attempt->store.record;

	if (zkl_choice_plan(attempt, reading))
		return record->unreported || zkl_choice_has_turn(attempt);
	if (zkl_record_is_scheduled(record) && record->mode == ZKL_JOB_NO_RETRY && !record->paused &&
		(record->unreported || record->failures > 0))
		wait_behind_attempt(attempt);
	return false;
}

/* The remote transaction of a target has one snapshot. */
static void
end_remote_snapshot(const ZklAttempt *attempt)
{
	if (OidIsValid(attempt->target))
		SPI_commit();
}

/*
 * An answer from slightly old data is that of a slightly earlier call. So current data is read
 * only to write the record, or to report that a schedule is missing.
 */
bool
zkl_attempt_find_tick(ZklAttempt *attempt)
{
	ZklStore   *store = &attempt->store;
	bool		found;

	/* A call that has a calendar needs the job record only for an open tick. */
	if (!attempt->uses_stored || attempt->planned_at != 0)
	{
		read_progress(attempt, true);
		make_plan(attempt, attempt->uses_stored ? store->record.skipped_to : DT_NOBEGIN);
		if ((!attempt->uses_stored || attempt->plan.verdict == ZKL_VERDICT_NOT_DUE) && !accept_plan(attempt))
		{
			zkl_choice_refuse_off_schedule(attempt);
			return false;
		}
		end_remote_snapshot(attempt);
	}

	zkl_store_peek(store);
	if (!store->exists && !attempt->uses_stored)
		return true;
	if (attempt->uses_stored && !zkl_record_is_scheduled(&store->record))
		zkl_store_read(store);
	found = may_try_lock(attempt, ZKL_READING_STALE);
	if (zkl_store_is_changed(store))
	{
		do
		{
			end_remote_snapshot(attempt);
			zkl_store_read(store);
			found = may_try_lock(attempt, ZKL_READING_CURRENT);
		} while (!zkl_store_write(store));
	}
	zkl_choice_warn_of_lack(attempt);
	zkl_choice_refuse_off_schedule(attempt);
	return found;
}

/* A caller does not wait for its own attempt. */
static void
note_busy(const ZklAttempt *attempt, ZklRecord *record)
{
	ZklTurnCall call = zkl_choice_turn_call(attempt, record);

	if (call.strict && record->tick == DT_NOBEGIN)
		record->mode = attempt->mode;
	if (!record->unreported || strcmp(record->caller, attempt->caller) != 0)
		zkl_turns_busy(&record->turns, &call);
}

void
zkl_attempt_found_busy(ZklAttempt *attempt)
{
	ZklStore	store = attempt->store;

	attempt->outcome = "busy";
	note_busy(attempt, &store.record);
	if (!zkl_store_is_changed(&store))
		return;
	zkl_store_init(&store, attempt->store.name, ZKL_STORE_OPTIONAL);
	do
	{
		zkl_store_read(&store);
		note_busy(attempt, &store.record);
	} while (!zkl_store_write(&store));
}

void
zkl_attempt_log_outcome(const ZklAttempt *attempt)
{
	if (strcmp(attempt->outcome, "too late") == 0)
		ereport(LOG,
				(errmsg("zklock: job \"%s\": too late for tick %s", attempt->name, timestamptz_to_str(missed_tick(attempt))),
				 errhidestmt(true), errhidecontext(true)));
}
