/*-------------------------------------------------------------------------
 *
 * define.c
 *	  zk_job_schedule: store a job's schedule, or change it.
 *
 * Two rules hold for a change, for the adoption of a job that zk_job_run has run, and for a new
 * schedule after zk_job_unschedule:
 *
 * - No tick that has started starts again because of the call. Mode "target" keeps the progress in
 *	 the target, and the other modes keep it at the coordinator, so each is blind to the other's ticks.
 * - A tick that is due and not done is not given up in silence.
 *
 * After zk_job_unschedule, only the tick record is left. The ticks of a target are then unknown.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/functions.h"
#include "backend/job/change.h"
#include "backend/job/mistakes.h"
#include "backend/job/stored.h"
#include "backend/lock/ticks.h"
#include "backend/messages.h"

enum
{
	ARG_NAME,
	ARG_SCHEDULE,
	ARG_TIME_ZONE,
	ARG_MODE,
	ARG_MAX_DELAY,
	ARG_TIMEOUT,
	ARG_FIRST_AT
};

/* One pass of a call. */
typedef struct Change
{
	ZklStore   *store;			/* has the new record */
	ZklRecord	old;
	ZklCalendar calendar;		/* of the new record */
	TimestampTz now;
	bool		same_ticks;
} Change;

/* The first tick that a change gives up. */
typedef struct Loss
{
	TimestampTz tick;			/* DT_NOBEGIN = none */
	bool		is_running;		/* and it is the only one */
} Loss;

ZKL_SQL_FUNCTION(zkl_job_schedule);

static ZklJobMode
mode_argument(FunctionCallInfo fcinfo)
{
	char	   *given = text_to_cstring(PG_GETARG_TEXT_PP(ARG_MODE));

	for (ZklJobMode mode = ZKL_JOB_RETRY; mode < ZKL_JOB_MODES; mode++)
		if (pg_strcasecmp(given, zkl_job_modes[mode]) == 0)
			return mode;
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("invalid job mode \"%s\"", given),
			 errhint("The modes are \"target\", \"retry\" and \"no retry\".")));
	pg_unreachable();
}

/* Applies the arguments of zk_job_schedule. An omitted first_at keeps the stored one. */
static void
apply_arguments(FunctionCallInfo fcinfo, ZklRecord *record)
{
	zkl_require_argument(fcinfo, ARG_SCHEDULE, "schedule");
	zkl_require_argument(fcinfo, ARG_TIME_ZONE, "time_zone");
	zkl_require_argument(fcinfo, ARG_MODE, "mode");
	if (!PG_ARGISNULL(ARG_FIRST_AT))
	{
		record->first_at = PG_GETARG_TIMESTAMPTZ(ARG_FIRST_AT);
		if (!zkl_change_is_in_calendar(record->first_at))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("first_at must be within the years 1 to 9999")));
	}
	record->mode = mode_argument(fcinfo);
	if (record->mode == ZKL_JOB_NO_RETRY)
		zkl_record_clear_retry(record);
	record->max_delay = zkl_change_duration_argument(fcinfo, ARG_MAX_DELAY, "max_delay", "Omit it to run only the latest tick.");
	record->timeout = zkl_change_duration_argument(fcinfo, ARG_TIMEOUT, "timeout", "Omit it for no time limit.");
	zkl_stored_set(record, text_to_cstring(PG_GETARG_TEXT_PP(ARG_SCHEDULE)), text_to_cstring(PG_GETARG_TEXT_PP(ARG_TIME_ZONE)));
}

/* Do both records have the same ticks, and keep their progress in the same way? */
static bool
has_same_ticks(const ZklRecord *a, const ZklRecord *b)
{
	ZklPattern	of_a;
	ZklPattern	of_b;
	ZklPatternFault fault;

	return a->mode == b->mode && a->first_at == b->first_at && pg_strcasecmp(a->zone, b->zone) == 0 &&
		zkl_pattern_parse(a->schedule, &of_a, &fault) && zkl_pattern_parse(b->schedule, &of_b, &fault) &&
		zkl_pattern_equal(&of_a, &of_b);
}

static char *
describe_ticks(const ZklRecord *record)
{
	return psprintf("schedule \"%s\", time zone \"%s\", mode \"%s\" and first_at %s",
					record->schedule, zkl_text_for_message(record->zone), zkl_job_modes[record->mode],
					record->first_at != DT_NOBEGIN ? timestamptz_to_str(record->first_at) : "null");
}

/*
 * Sets where the ticks of another schedule begin. They must lie ahead, or they could repeat work of
 * the old ones. Another zone or mode needs first_at, because these are easily omitted by mistake.
 */
static void
replace_ticks(const Change *change, bool has_first_at)
{
	ZklRecord  *record = &change->store->record;

	if (!has_first_at && record->mode == change->old.mode && pg_strcasecmp(record->zone, change->old.zone) == 0)
	{
		record->skipped_to = Max(change->now, Max(record->skipped_to, zkl_status_started(record)));
		return;
	}
	if (record->first_at < GetCurrentTransactionStartTimestamp())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("changing the ticks or the mode of job \"%s\" requires a first_at that is not in the past",
						zkl_text_for_message(change->store->name)),
				 errdetail("The job has %s. The call has %s.", describe_ticks(&change->old), describe_ticks(record)),
				 errhint("To keep the time zone and the mode, repeat them and omit first_at. "
						 "To change them, set first_at to the first new tick; earlier ticks are then given up.")));
	record->skipped_to = DT_NOBEGIN;
}

/* Skips the new ticks up to an instant, if there are any. */
static void
exclude_up_to(const Change *change, TimestampTz instant)
{
	ZklRecord  *record = &change->store->record;

	if (zkl_calendar_next(&change->calendar, record->skipped_to) <= instant)
		record->skipped_to = instant;
}

/* Raises 55000 if the new mode would run a tick up to "started". It finds those up to "known" itself. */
static void
refuse_repetition(const Change *change, TimestampTz started, TimestampTz known)
{
	const ZklStore *store = change->store;
	TimestampTz first = zkl_calendar_next_open(&change->calendar, Max(store->record.skipped_to, known), change->now);
	const char *old_mode = store->exists ? psprintf("\"%s\"", zkl_job_modes[change->old.mode]) : "\"retry\" or \"no retry\"";

	if (first <= started)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("mode \"%s\" could repeat ticks of job \"%s\"", zkl_job_modes[store->record.mode],
						zkl_text_for_message(store->name)),
				 errdetail("The job has run in mode %s, which keeps its progress elsewhere. Tick %s could start again.",
						   old_mode, pstrdup(timestamptz_to_str(first))),
				 errhint("Specify the mode %s, or set first_at to a time after %s.", old_mode, timestamptz_to_str(started))));
}

/* The job has no record. Only the tick record can tell of earlier ticks. */
static void
follow_tick_record(const Change *change)
{
	ZklStore   *store = change->store;
	TimestampTz last;
	TimestampTz started;

	zkl_tick_progress_for_operator(store->name, &last, &started);
	started = Max(started, last);
	if (store->record.mode != ZKL_JOB_TARGET)
		store->record.last_tick = last;
	else if (started != DT_NOBEGIN)
	{
		/*
		 * An attempt of the removed schedule may be about to claim a later
		 * tick. Once its lock is free, it has done so or cannot run.
		 */
		if (zkl_store_lock_is_taken(store))
			refuse_repetition(change, Max(started, change->now), DT_NOBEGIN);
		zkl_tick_progress_for_operator(store->name, &last, &started);
		started = Max(started, last);
		refuse_repetition(change, started, DT_NOBEGIN);
		exclude_up_to(change, started);
	}
}

static void
change_mode(const Change *change)
{
	ZklRecord  *record = &change->store->record;
	TimestampTz started = zkl_status_started(&change->old);
	TimestampTz last;
	TimestampTz unfinished;

	zkl_tick_progress_for_operator(change->store->name, &last, &unfinished);
	if (change->old.mode != ZKL_JOB_TARGET)
		started = Max(started, Max(last, unfinished));
	if (change->old.mode == ZKL_JOB_TARGET || record->mode == ZKL_JOB_TARGET)
		refuse_repetition(change, started, record->mode == ZKL_JOB_TARGET ? DT_NOBEGIN : last);

	/* A longer max_delay must not open them later. */
	exclude_up_to(change, started);

	/* The new mode would take the record of a failed tick for its success. */
	if (change->old.mode == ZKL_JOB_NO_RETRY && !record->unreported)
		record->token = 0;
}

/* Returns the first tick of the old schedule after "position" that the change could give up. */
static TimestampTz
next_old_tick(const Change *change, TimestampTz position)
{
	ZklCalendar calendar;

	if (!zkl_record_is_scheduled(&change->old))
		return change->old.tick > position ? change->old.tick : DT_NOEND;
	if (!zkl_stored_calendar(&change->old, change->store->name, DEBUG1, &calendar))
		return DT_NOEND;
	return change->same_ticks ? zkl_calendar_next_open(&calendar, position, change->now) : zkl_calendar_next(&calendar, position);
}

static bool
gives_up(const Change *change, TimestampTz tick)
{
	return tick <= change->now &&
		zkl_calendar_next_open(&change->calendar, Max(change->store->record.skipped_to, tick - 1), change->now) != tick;
}

static bool
gives_up_extra(const Change *change)
{
	ZklCalendar calendar;

	if (!zkl_status_has_extra(&change->old))
		return false;
	if (!change->same_ticks)
		return true;
	(void) zkl_stored_calendar(&change->old, change->store->name, ERROR, &calendar);
	return zkl_calendar_closes_at(&calendar, change->old.extra) > change->now &&
		zkl_calendar_closes_at(&change->calendar, change->old.extra) <= change->now;
}

/* Sets *loss and last_error if the change gives up a tick that is due. */
static void
note_loss(const Change *change, Loss *loss)
{
	ZklRecord  *record = &change->store->record;
	TimestampTz tick = next_old_tick(change, zkl_change_position(&change->old));

	if (gives_up_extra(change))
		tick = change->old.extra;
	else if (!gives_up(change, tick))
		return;
	loss->tick = tick;
	loss->is_running = record->unreported && record->tick == tick && !gives_up(change, next_old_tick(change, tick));
	zkl_change_note(record, loss->is_running ?
					psprintf("changed the schedule while tick %s was running; it is not tried again", timestamptz_to_str(tick)) :
					psprintf("changed the schedule, and gave up the due ticks from %s on", timestamptz_to_str(tick)));
}

static void
warn_of_loss(const ZklStore *store, const Loss *loss)
{
	if (loss->is_running)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up its running tick if that attempt fails", zkl_text_for_message(store->name)),
				 errdetail("The tick is %s.", timestamptz_to_str(loss->tick))));
	else if (loss->tick != DT_NOBEGIN)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up the ticks of its old schedule that were due", zkl_text_for_message(store->name)),
				 errdetail("The first of them is %s.", timestamptz_to_str(loss->tick))));
}

/* Changes the record that was read last. */
static void
apply_change(FunctionCallInfo fcinfo, Change *change, Loss *loss)
{
	ZklStore   *store = change->store;
	ZklRecord  *record = &store->record;

	change->old = *record;
	change->now = GetCurrentTimestamp();
	apply_arguments(fcinfo, record);
	(void) zkl_stored_calendar(record, store->name, ERROR, &change->calendar);
	if (!zkl_store_is_changed(store))
		return;

	loss->tick = DT_NOBEGIN;
	loss->is_running = false;
	change->same_ticks = zkl_record_is_scheduled(&change->old) && has_same_ticks(&change->old, record);
	if (!zkl_record_is_scheduled(&change->old))
		record->skipped_to = record->first_at == DT_NOBEGIN ? change->now : DT_NOBEGIN;
	else if (!change->same_ticks)
	{
		replace_ticks(change, !PG_ARGISNULL(ARG_FIRST_AT));
		record->extra = DT_NOBEGIN;
	}

	zkl_change_check_attempt(store);
	if (!store->exists)
		follow_tick_record(change);
	else if (record->mode != change->old.mode)
		change_mode(change);
	else
		exclude_up_to(change, Min(zkl_status_started(&change->old), zkl_status_floor(&change->old)));
	note_loss(change, loss);
}

static char *
describe_change(const ZklRecord *record)
{
	return psprintf("set the schedule \"%s\", time zone \"%s\", mode \"%s\", max_delay %s, timeout %s, first_at %s",
					record->schedule, record->zone, zkl_job_modes[record->mode],
					zkl_change_describe_duration(record->max_delay), zkl_change_describe_duration(record->timeout),
					record->first_at != DT_NOBEGIN ? timestamptz_to_str(record->first_at) : "none");
}

/*
 * zk_job_schedule(name text, schedule text, time_zone text, mode text, max_delay interval,
 * timeout interval, first_at timestamptz) returns timestamptz
 */
Datum
zkl_job_schedule(PG_FUNCTION_ARGS)
{
	ZklStore   *store = zkl_change_begin(fcinfo);
	Change		change = {.store = store};
	Loss		loss = {.tick = DT_NOBEGIN};

	do
	{
		zkl_store_read(store);
		zkl_store_require_valid(store);
		apply_change(fcinfo, &change, &loss);
	} while (!zkl_change_write(store, describe_change(&store->record)));

	warn_of_loss(store, &loss);
	if (zkl_status_is_off_schedule(&store->record, &change.calendar))
		ereport(WARNING,
				(errmsg("job \"%s\" cannot run, because its last tick is not in this schedule", zkl_text_for_message(store->name)),
				 errdetail("The last tick is %s. It was added, or belongs to another schedule.", timestamptz_to_str(store->record.last_tick)),
				 errhint("Call zk_job_skip with that tick, or with the current time.")));
	if (!PG_ARGISNULL(ARG_FIRST_AT))
		zkl_warn_about_session_zone(fcinfo, ARG_FIRST_AT, store->record.zone);
	return zkl_change_next_tick(fcinfo, &store->record, &change.calendar);
}
