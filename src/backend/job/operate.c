/*-------------------------------------------------------------------------
 *
 * operate.c
 *	  Change a job: zk_job_schedule, zk_job_unschedule, zk_job_pause, zk_job_resume, zk_job_skip.
 *
 * Each function is one conditional write of the job record, and so is not transactional. An attempt
 * starts with such a write too. One of the two therefore sees the other.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/functions.h"
#include "backend/job/status.h"
#include "backend/job/store.h"
#include "backend/job/stored.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "common/encoding.h"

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

ZKL_SQL_FUNCTION(zkl_job_schedule);
ZKL_SQL_FUNCTION(zkl_job_unschedule);
ZKL_SQL_FUNCTION(zkl_job_pause);
ZKL_SQL_FUNCTION(zkl_job_resume);
ZKL_SQL_FUNCTION(zkl_job_skip);

/* The first argument of each function is the job's name. */
static ZklStore *
open_store(FunctionCallInfo fcinfo)
{
	ZklStore   *store = palloc(sizeof(ZklStore));
	char		name[ZKL_NAME_MAX + 1];

	zkl_refuse_wrong_process();
	zkl_name_argument(fcinfo, name);
	zkl_store_init(store, name, ZKL_STORE_OPERATOR);
	return store;
}

static void
log_change(const ZklStore *store, const char *change)
{
	ereport(LOG,
			(errmsg("zklock: job \"%s\": user \"%s\" %s", zkl_text_for_message(store->name),
					zkl_show_bytes(GetUserNameFromId(GetUserId(), false), ZKL_TEXT_MESSAGE), change),
			 errhidestmt(true), errhidecontext(true)));
}

static Datum
return_next_tick(FunctionCallInfo fcinfo, const ZklRecord *record, const ZklCalendar *calendar)
{
	TimestampTz tick = zkl_status_next_tick(record, calendar, GetCurrentTimestamp());

	if (tick == ZKL_CALENDAR_NEVER)
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(tick);
}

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

/* Returns microseconds, or 0 for a null. */
static int64
duration_argument(FunctionCallInfo fcinfo, int argno, const char *name)
{
	int64		length;

	if (PG_ARGISNULL(argno))
		return 0;
	length = zkl_interval_length(PG_GETARG_INTERVAL_P(argno));
	if (length <= 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must be positive", name),
				 argno == ARG_TIMEOUT ? errhint("Omit it for no time limit.") : errhint("Omit it to run only the latest tick.")));
	return Min(length, ZKL_DURATION_MAX);
}

static bool
is_in_calendar(TimestampTz instant)
{
	return instant >= ZKL_CALENDAR_BEGIN && instant < ZKL_CALENDAR_END;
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
		if (!is_in_calendar(record->first_at))
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("first_at must be within the years 1 to 9999")));
	}
	record->mode = mode_argument(fcinfo);
	record->max_delay = duration_argument(fcinfo, ARG_MAX_DELAY, "max_delay");
	record->timeout = duration_argument(fcinfo, ARG_TIMEOUT, "timeout");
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
 * Checks a change of the ticks. The new ones must lie ahead, or they could repeat work of the old
 * ones. Returns the first old tick that was due and is given up, or DT_NOBEGIN.
 */
static TimestampTz
replace_ticks(ZklStore *store, const ZklRecord *old)
{
	ZklRecord  *record = &store->record;
	TimestampTz now = GetCurrentTimestamp();
	ZklCalendar calendar;
	TimestampTz due;

	if (record->first_at < GetCurrentTransactionStartTimestamp())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("changing the ticks or the mode of job \"%s\" requires a first_at that is not in the past",
						zkl_text_for_message(store->name)),
				 errdetail("The job has %s. The call has %s.", describe_ticks(old), describe_ticks(record)),
				 errhint("To keep the ticks, repeat the job's schedule, time zone and mode, and omit first_at. "
						 "To change them, set first_at to the first new tick; earlier ticks are then given up.")));
	record->skipped_to = DT_NOBEGIN;
	if (!zkl_stored_calendar(old, store->name, DEBUG1, &calendar))
		return DT_NOBEGIN;
	due = zkl_calendar_next(&calendar, Max(zkl_status_position(old), old->unreported ? old->tick : DT_NOBEGIN));
	return due <= now ? due : DT_NOBEGIN;
}

static char *
describe_duration(int64 length)
{
	return length > 0 ? psprintf("%.3f s", (double) length / USECS_PER_SEC) : pstrdup("none");
}

/*
 * zk_job_schedule(name text, schedule text, time_zone text, mode text, max_delay interval,
 * timeout interval, first_at timestamptz) returns timestamptz
 */
Datum
zkl_job_schedule(PG_FUNCTION_ARGS)
{
	ZklStore   *store = open_store(fcinfo);
	ZklRecord  *record = &store->record;
	TimestampTz given_up;
	ZklCalendar calendar;
	bool		changed;

	do
	{
		ZklRecord	old;

		zkl_store_read(store);
		zkl_store_require_valid(store);
		old = *record;
		apply_arguments(fcinfo, record);
		given_up = DT_NOBEGIN;
		if (!zkl_record_is_scheduled(&old))
			record->skipped_to = record->first_at == DT_NOBEGIN ? GetCurrentTimestamp() : DT_NOBEGIN;
		else if (!has_same_ticks(&old, record))
			given_up = replace_ticks(store, &old);
		changed = zkl_store_is_changed(store);
	} while (!zkl_store_write(store));

	if (changed)
		log_change(store, psprintf("set the schedule \"%s\", time zone \"%s\", mode \"%s\", max_delay %s, timeout %s, first_at %s",
								   record->schedule, record->zone, zkl_job_modes[record->mode],
								   describe_duration(record->max_delay), describe_duration(record->timeout),
								   record->first_at != DT_NOBEGIN ? timestamptz_to_str(record->first_at) : "none"));
	if (given_up != DT_NOBEGIN)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up the ticks of its old schedule that were due", zkl_text_for_message(store->name)),
				 errdetail("The first of them is %s.", timestamptz_to_str(given_up))));
	(void) zkl_stored_calendar(record, store->name, ERROR, &calendar);
	return return_next_tick(fcinfo, record, &calendar);
}

/*
 * zk_job_unschedule(name text) returns boolean
 *
 * This also removes a record that is invalid, or that zk_job_run has created.
 */
Datum
zkl_job_unschedule(PG_FUNCTION_ARGS)
{
	ZklStore   *store = open_store(fcinfo);
	bool		existed;
	bool		was_scheduled;

	do
	{
		zkl_store_read(store);
		existed = store->exists;
		was_scheduled = store->invalid || zkl_record_is_scheduled(&store->record);
	} while (!zkl_store_remove(store));
	if (existed)
		log_change(store, was_scheduled ? "removed the schedule" : "removed the job record");
	PG_RETURN_BOOL(was_scheduled);
}

/* Returns true if that changed the job. */
static bool
set_paused(ZklStore *store, bool paused)
{
	bool		changed;

	do
	{
		zkl_store_read(store);
		zkl_store_require_schedule(store);
		changed = store->record.paused != paused;
		store->record.paused = paused;

		/* No caller can take its turn during a pause. */
		if (changed)
			store->record.turns.deadline = DT_NOBEGIN;
	} while (!zkl_store_write(store));
	if (changed)
		log_change(store, paused ? "paused the job" : "resumed the job");
	return changed;
}

/* zk_job_pause(name text) returns boolean */
Datum
zkl_job_pause(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(set_paused(open_store(fcinfo), true));
}

/* zk_job_resume(name text) returns boolean */
Datum
zkl_job_resume(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(set_paused(open_store(fcinfo), false));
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
	return is_in_calendar(up_to) ? up_to : DT_NOBEGIN;
}

/* zk_job_skip(name text, up_to timestamptz) returns timestamptz */
Datum
zkl_job_skip(PG_FUNCTION_ARGS)
{
	ZklStore   *store = open_store(fcinfo);
	ZklRecord  *record = &store->record;
	TimestampTz up_to = up_to_argument(fcinfo);
	ZklCalendar calendar;
	bool		changed;

	do
	{
		zkl_store_read(store);
		zkl_store_require_schedule(store);
		(void) zkl_stored_calendar(record, store->name, ERROR, &calendar);
		if (record->unreported && !zkl_store_attempt_holds_lock(store))
			zkl_status_abandon(record);

		/*
		 * To repeat or undo a skip does not excuse the failure of a later
		 * tick.
		 */
		if (up_to > record->skipped_to || up_to >= record->tick)
			record->failures = 0;
		record->skipped_to = up_to;
		changed = zkl_store_is_changed(store);
	} while (!zkl_store_write(store));
	if (changed)
		log_change(store, up_to != DT_NOBEGIN ? psprintf("skipped the ticks up to %s", timestamptz_to_str(up_to)) : "undid all skips");
	return return_next_tick(fcinfo, record, &calendar);
}
