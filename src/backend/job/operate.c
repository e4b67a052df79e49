/*-------------------------------------------------------------------------
 *
 * operate.c
 *	  Operate a job: zk_job_unschedule, zk_job_pause, zk_job_resume, zk_job_skip.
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

/*
 * zk_job_unschedule(name text) returns boolean
 *
 * This also removes a record that is invalid, or that zk_job_run has created.
 */
Datum
zkl_job_unschedule(PG_FUNCTION_ARGS)
{
	ZklStore   *store = zkl_change_begin(fcinfo);
	bool		was_scheduled = false;

	do
	{
		zkl_store_read(store);
		was_scheduled |= store->invalid || zkl_record_is_scheduled(&store->record);
	} while (!zkl_change_remove(store, was_scheduled ? "removed the schedule" : "removed the job record"));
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

/* zk_job_skip(name text, up_to timestamptz) returns timestamptz */
Datum
zkl_job_skip(PG_FUNCTION_ARGS)
{
	ZklStore   *store = zkl_change_begin(fcinfo);
	ZklRecord  *record = &store->record;
	TimestampTz up_to = up_to_argument(fcinfo);
	TimestampTz first_open = DT_NOEND;
	ZklCalendar calendar;

	do
	{
		zkl_store_read(store);
		zkl_store_require_schedule(store);
		(void) zkl_stored_calendar(record, store->name, ERROR, &calendar);
		zkl_change_check_attempt(store);
		if (record->skipped_to != up_to)
			first_open = zkl_calendar_next_open(&calendar, zkl_change_position(record), GetCurrentTimestamp());

		/*
		 * To repeat or undo a skip does not excuse the failure of a later
		 * tick.
		 */
		if (up_to > record->skipped_to || up_to >= record->tick)
			record->failures = record->owner = 0;
		record->skipped_to = up_to;
	} while (!zkl_change_write(store, up_to != DT_NOBEGIN ? psprintf("skipped the ticks up to %s", timestamptz_to_str(up_to)) :
							   "undid all skips"));

	if (first_open <= up_to)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up ticks that were still open", zkl_text_for_message(store->name)),
				 errdetail("The first of them is %s.", timestamptz_to_str(first_open)),
				 errhint("To keep them, call zk_job_skip with an earlier time before a later tick runs.")));
	return zkl_change_next_tick(fcinfo, record, &calendar);
}
