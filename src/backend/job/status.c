/*-------------------------------------------------------------------------
 *
 * status.c
 *	  How attempts change a job record, and the state that follows from it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/status.h"

#include <stdio.h>

#define OVERDUE_AFTER	(600 * ZKL_CALENDAR_SECOND)

/* In mode "no retry", a tick is recorded before its work, so the progress proves nothing. */
static bool
attempt_is_proven_done(const ZklRecord *record)
{
	return record->mode != ZKL_JOB_NO_RETRY && record->token != 0 && record->tick <= record->last_tick;
}

static void
note_success(ZklRecord *record)
{
	record->unreported = false;
	record->failures = 0;
	zkl_turns_success(&record->turns, !zkl_record_is_scheduled(record));
}

static void
note_failure(ZklRecord *record, int64_t now)
{
	record->failures += record->unreported;
	record->unreported = false;
	record->error_token = record->token;
	record->error_at = now;
}

void
zkl_status_abandon(ZklRecord *record, int64_t now)
{
	if (!record->unreported)
		return;
	note_failure(record, now);
	snprintf(record->error, sizeof(record->error), "%s: the attempt ended without a report", record->caller);
}

void
zkl_status_start(ZklRecord *record, const ZklTurnCall *call, const char *caller, int64_t token)
{
	zkl_turns_start(&record->turns, call);
	record->token = token;
	record->tick = call->tick;
	snprintf(record->caller, sizeof(record->caller), "%s", caller);
	record->started_at = call->now;
	record->unreported = true;
	record->duration = 0;
}

void
zkl_status_report(ZklRecord *record, const ZklReport *report)
{
	if (report->token == record->token)
	{
		record->duration = report->duration;
		if (report->tick_is_over)
			record->last_tick = record->tick;
		if (report->ending == ZKL_ENDING_FAILED)
			note_failure(record, report->now);
		else if (report->ending == ZKL_ENDING_VOID)
			record->unreported = false;
		else
			note_success(record);
	}

	/* This also replaces the text of zkl_status_abandon(). */
	if (report->ending == ZKL_ENDING_FAILED && report->token == record->error_token)
	{
		snprintf(record->error, sizeof(record->error), "%s", report->error);
		record->error_at = report->now;
	}
}

void
zkl_status_correct(ZklRecord *record, int64_t last_tick)
{
	record->last_tick = last_tick;
	if ((record->unreported || record->failures > 0) && attempt_is_proven_done(record))
		note_success(record);
}

int64_t
zkl_status_position(const ZklRecord *record)
{
	return record->last_tick > record->skipped_to ? record->last_tick : record->skipped_to;
}

int64_t
zkl_status_next_tick(const ZklRecord *record, const ZklCalendar *calendar, int64_t now)
{
	int64_t		position = zkl_status_position(record);

	if (record->unreported && record->tick > position)
		position = record->tick;
	return zkl_calendar_next_open(calendar, position, now);
}

bool
zkl_status_is_off_schedule(const ZklRecord *record, const ZklCalendar *calendar)
{
	ZklProgress progress = {.has_last = true, .last = record->last_tick, .has_skip = true, .skipped_to = record->skipped_to};

	/* This verdict does not depend on the current time. */
	return zkl_calendar_plan(calendar, &progress, false, ZKL_CALENDAR_NONE, ZKL_CALENDAR_NONE).verdict == ZKL_VERDICT_OFF_SCHEDULE;
}

const char *
zkl_status_state(const ZklRecord *record, const ZklCalendar *calendar, int64_t now)
{
	int64_t		waiting;

	if (record->paused)
		return "paused";
	if (record->failures > 0 || zkl_status_is_off_schedule(record, calendar))
		return "failing";
	waiting = zkl_calendar_next(calendar, zkl_status_position(record));
	if (record->unreported && waiting == record->tick)
		waiting = zkl_calendar_next(calendar, waiting);
	if (waiting <= now - OVERDUE_AFTER)
		return "overdue";
	return record->unreported ? "running" : "idle";
}
