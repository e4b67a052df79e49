/*-------------------------------------------------------------------------
 *
 * calendar.c
 *	  The calendar of zk_job_run as SQL functions, for test/t/jobs/193_job_calendar.pl.
 *
 * The arguments are those of a schedule (every, first_at, time_zone), then a number or an instant.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "backend/job/schedule.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(calendar_tick);
PG_FUNCTION_INFO_V1(calendar_number);

static ZklCalendar
calendar_of(FunctionCallInfo fcinfo)
{
	return zkl_schedule_calendar(PG_GETARG_INTERVAL_P(0), PG_GETARG_TIMESTAMP(1),
								 text_to_cstring(PG_GETARG_TEXT_PP(2)), NULL);
}

Datum
calendar_tick(PG_FUNCTION_ARGS)
{
	ZklCalendar calendar = calendar_of(fcinfo);

	PG_RETURN_TIMESTAMPTZ(zkl_calendar_tick(&calendar, PG_GETARG_INT64(3)));
}

Datum
calendar_number(PG_FUNCTION_ARGS)
{
	ZklCalendar calendar = calendar_of(fcinfo);

	PG_RETURN_INT64(zkl_calendar_number(&calendar, PG_GETARG_TIMESTAMPTZ(3)));
}
