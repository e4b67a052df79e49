/*-------------------------------------------------------------------------
 *
 * operate.c
 *	  Operate a job: unschedule, pause, resume or skip it, add a tick, or set its retries.
 *
 * change.h describes the loop that each of them runs.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/functions.h"
#include "backend/job/change.h"
#include "backend/job/stored.h"
#include "backend/messages.h"

ZKL_SQL_FUNCTION(zkl_job_unschedule);
ZKL_SQL_FUNCTION(zkl_job_pause);
ZKL_SQL_FUNCTION(zkl_job_resume);
ZKL_SQL_FUNCTION(zkl_job_skip);
ZKL_SQL_FUNCTION(zkl_job_add_tick);
ZKL_SQL_FUNCTION(zkl_job_set_retry);

/*
 * zk_job_unschedule(name text) returns boolean
 *
 * This also removes a record that is invalid, or that zk_job_run has created.
 */
Datum
zkl_job_unschedule(PG_FUNCTION_ARGS)
{
	ZklStore   *store = zkl_change_begin(fcinfo);
	ZklRecord  *record = &store->record;
	bool		was_scheduled = false;
	TimestampTz running = DT_NOBEGIN;
	TimestampTz added = DT_NOBEGIN;

	do
	{
		zkl_store_read(store);
		was_scheduled |= store->invalid || zkl_record_is_scheduled(record);

		/* Without a record, the last removal was executed. */
		if (!store->exists)
			continue;
		running = record->unreported && zkl_store_attempt_holds_lock(store) ? record->tick : DT_NOBEGIN;
		added = zkl_status_has_extra(record) && record->extra != running ? record->extra : DT_NOBEGIN;
	} while (!zkl_change_remove(store, was_scheduled ? "removed the schedule" : "removed the job record"));

	if (running != DT_NOBEGIN)
		ereport(WARNING,
				(errmsg("an attempt of job \"%s\" is still running", zkl_text_for_message(store->name)),
				 errdetail("Its tick is %s. Only the log of its server will show how it ends.", timestamptz_to_str(running))));
	if (added != DT_NOBEGIN)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up its added tick %s", zkl_text_for_message(store->name), timestamptz_to_str(added))));
	PG_RETURN_BOOL(was_scheduled);
}

/* Returns true if that changed the job. */
static bool
set_paused(ZklStore *store, bool paused)
{
	do
	{
		zkl_store_read(store);
		zkl_store_require_schedule(store);

		/* No caller can take its turn during a pause. */
		if (store->record.paused != paused)
			store->record.turns.deadline = DT_NOBEGIN;
		store->record.paused = paused;
	} while (!zkl_change_write(store, paused ? "paused the job" : "resumed the job"));
	return store->sent;
}

/* zk_job_pause(name text) returns boolean */
Datum
zkl_job_pause(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(set_paused(zkl_change_begin(fcinfo), true));
}

/* zk_job_resume(name text) returns boolean */
Datum
zkl_job_resume(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(set_paused(zkl_change_begin(fcinfo), false));
}

/* Returns DT_NOBEGIN for -infinity, which undoes every skip. */
static TimestampTz
up_to_argument(FunctionCallInfo fcinfo)
{
	TimestampTz up_to;
	TimestampTz now = GetCurrentTimestamp();

	zkl_require_argument(fcinfo, 1, "up_to");
	up_to = PG_GETARG_TIMESTAMPTZ(1);
	if (up_to > now)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("up_to must not be in the future"),
				 errdetail("The current time is %s.", timestamptz_to_str(now)),
				 errhint("Use zk_job_pause to keep future ticks from running.")));
	return zkl_change_is_in_calendar(up_to) ? up_to : DT_NOBEGIN;
}

/*
 * Returns the time below which the skip must not go. An added tick, or one of an earlier schedule,
 * is valid only within the skip. And a target does not know the ticks that the tick record has, of
 * which "claimed" is the latest.
 */
static TimestampTz
lowest_skip(const ZklRecord *record, const ZklCalendar *calendar, TimestampTz claimed)
{
	TimestampTz first = zkl_calendar_next(calendar, DT_NOBEGIN);
	TimestampTz recorded = record->mode == ZKL_JOB_TARGET ? record->last_tick : claimed;
	TimestampTz lowest = record->extra;

	if (record->unreported || record->failures > 0)
		recorded = Max(recorded, record->tick);
	if (recorded >= first && recorded <= record->skipped_to && !zkl_calendar_has_tick(calendar, recorded))
		lowest = Max(lowest, recorded);
	if (record->mode == ZKL_JOB_TARGET && claimed >= first && claimed <= record->skipped_to)
		lowest = Max(lowest, claimed);
	return lowest;
}

/* zk_job_skip(name text, up_to timestamptz) returns timestamptz */
Datum
zkl_job_skip(PG_FUNCTION_ARGS)
{
	ZklStore   *store = zkl_change_begin(fcinfo);
	ZklRecord  *record = &store->record;
	TimestampTz up_to = up_to_argument(fcinfo);
	TimestampTz first_open = DT_NOEND;
	TimestampTz reopened = DT_NOEND;
	TimestampTz skipped_to;
	ZklCalendar calendar;

	do
	{
		TimestampTz now = GetCurrentTimestamp();
		TimestampTz lowest;

		zkl_store_read(store);
		zkl_store_require_schedule(store);
		(void) zkl_stored_calendar(record, store->name, ERROR, &calendar);
		lowest = lowest_skip(record, &calendar, zkl_change_refresh(store));
		if (zkl_status_has_extra(record) && zkl_calendar_closes_at(&calendar, record->extra) > now)
			first_open = record->extra;
		else if (record->skipped_to != up_to)
			first_open = zkl_calendar_next_open(&calendar, zkl_change_position(record), now);

		/* Repeating or undoing a skip does not excuse a later tick's failure. */
		if (up_to > record->skipped_to || up_to >= record->tick)
			record->failures = record->owner = 0;
		if (up_to >= record->extra)
			record->extra = DT_NOBEGIN;
		skipped_to = Max(up_to, lowest);

		/* The skip also marks where a changed schedule begins. */
		if (skipped_to < record->skipped_to && lowest != DT_NOBEGIN && !zkl_calendar_has_tick(&calendar, lowest))
		{
			reopened = zkl_calendar_next_open(&calendar, Max(skipped_to, record->last_tick), now);
			reopened = reopened <= record->skipped_to ? reopened : DT_NOEND;
		}
		record->skipped_to = skipped_to;
	} while (!zkl_change_write(store, skipped_to != DT_NOBEGIN ? psprintf("skipped the ticks up to %s", timestamptz_to_str(skipped_to)) :
							   "undid all skips"));

	if (first_open <= up_to)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up ticks that were still open", zkl_text_for_message(store->name)),
				 errdetail("The first of them is %s.", timestamptz_to_str(first_open)),
				 zkl_calendar_has_tick(&calendar, first_open) ?
				 errhint("To keep them, call zk_job_skip with an earlier time before a later tick runs.") : 0));
	if (reopened != DT_NOEND)
		ereport(WARNING,
				(errmsg("job \"%s\" opens ticks that follow a tick outside its schedule", zkl_text_for_message(store->name)),
				 errdetail("The first of them is %s. It may repeat the work of an earlier schedule.", timestamptz_to_str(reopened)),
				 errhint("To keep them from running, call zk_job_skip with the current time.")));
	if (skipped_to > up_to)
		ereport(NOTICE,
				(errmsg("job \"%s\" still skips the ticks up to %s", zkl_text_for_message(store->name), timestamptz_to_str(skipped_to)),
				 errdetail("That tick was added, or belongs to an earlier schedule or mode.")));
	return zkl_change_next_tick(fcinfo, record, &calendar);
}

/* Returns the tick that runs or is open, or DT_NOBEGIN. */
static TimestampTz
current_tick(const ZklRecord *record, const ZklCalendar *calendar, TimestampTz now)
{
	TimestampTz tick = record->unreported ? record->tick : zkl_status_next_tick(record, calendar, now);

	return record->unreported || tick <= now || tick == record->extra ? tick : DT_NOBEGIN;
}

/* Adds the tick "now", and returns the first missed tick that this gives up, or DT_NOBEGIN. */
static TimestampTz
add_tick(ZklStore *store, const ZklCalendar *calendar, TimestampTz now)
{
	ZklRecord  *record = &store->record;
	TimestampTz latest = Max(record->skipped_to, zkl_status_started(record));
	TimestampTz missed = zkl_status_has_extra(record) ? record->extra : zkl_calendar_next(calendar, zkl_change_position(record));

	if (now <= latest)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("job \"%s\" has a tick or skip that is not before the current time", zkl_text_for_message(store->name)),
				 errdetail("It is at %s.", timestamptz_to_str(latest)),
				 errhint("Compare the clocks of the servers.")));
	record->skipped_to = record->extra = now;
	if (missed > now)
		return DT_NOBEGIN;
	zkl_change_note(record, psprintf("added a tick, and gave up the missed ticks from %s on", timestamptz_to_str(missed)));
	return missed;
}

/* zk_job_add_tick(name text) returns timestamptz */
Datum
zkl_job_add_tick(PG_FUNCTION_ARGS)
{
	ZklStore   *store = zkl_change_begin(fcinfo);
	ZklRecord  *record = &store->record;
	TimestampTz added = DT_NOBEGIN;
	TimestampTz missed = DT_NOBEGIN;
	ZklCalendar calendar;

	do
	{
		TimestampTz current;

		zkl_store_read(store);
		zkl_store_require_schedule(store);
		(void) zkl_stored_calendar(record, store->name, ERROR, &calendar);

		/* The last write was executed, and the tick may be done already. */
		if (added != DT_NOBEGIN && record->skipped_to == added)
			continue;
		(void) zkl_change_refresh(store);
		if (zkl_status_is_off_schedule(record, &calendar))
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("the last tick of job \"%s\" is not in its schedule", zkl_text_for_message(store->name)),
					 errhint("Reset the job to a tick of the schedule, or skip it.")));
		added = GetCurrentTimestamp();
		current = current_tick(record, &calendar, added);
		if (current != DT_NOBEGIN)
			PG_RETURN_TIMESTAMPTZ(current);
		missed = add_tick(store, &calendar, added);
	} while (!zkl_change_write(store, psprintf("added the tick %s", timestamptz_to_str(added))));

	if (missed != DT_NOBEGIN)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up its missed ticks", zkl_text_for_message(store->name)),
				 errdetail("The first of them is %s.", timestamptz_to_str(missed))));
	PG_RETURN_TIMESTAMPTZ(added);
}

/* zk_job_set_retry(name text, retry_delay interval, max_attempts integer) returns void */
Datum
zkl_job_set_retry(PG_FUNCTION_ARGS)
{
	ZklStore   *store = zkl_change_begin(fcinfo);
	ZklRecord  *record = &store->record;
	int64		delay = zkl_change_duration_argument(fcinfo, 1, "retry_delay", "Omit it to retry at the next call.");
	int			limit = PG_ARGISNULL(2) ? 0 : PG_GETARG_INT32(2);

	if (!PG_ARGISNULL(2) && limit < 1)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("max_attempts must be positive"),
				 errhint("Omit it to retry while the tick is open.")));
	do
	{
		zkl_store_read(store);
		zkl_store_require_schedule(store);
		if (record->mode == ZKL_JOB_NO_RETRY && (delay > 0 || limit > 0))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("job \"%s\" has the mode \"no retry\"", zkl_text_for_message(store->name)),
					 errhint("Change the mode with zk_job_schedule first.")));
		if (limit == 0 && record->max_attempts > 0)
			zkl_record_clear_retry(record);
		record->retry_delay = delay;
		record->max_attempts = limit;
	} while (!zkl_change_write(store, psprintf("set retry_delay %s, max_attempts %s", zkl_change_describe_duration(delay),
											   limit > 0 ? psprintf("%d", limit) : "none")));
	PG_RETURN_VOID();
}
