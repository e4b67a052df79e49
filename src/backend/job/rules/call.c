/*-------------------------------------------------------------------------
 *
 * call.c
 *	  What a caller does: which tick it runs, and whether it has its turn.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/call.h"

#include <string.h>

void
zkl_call_init(ZklCall *call, ZklShowInstant show)
{
	memset(call, 0, sizeof(*call));
	call->horizon = ZKL_CALENDAR_NEVER;
	call->lacked = call->limited = ZKL_CALENDAR_NONE;
	call->show = show;
}

/* Another mode would keep the progress elsewhere, or by other rules, and could repeat ticks. */
bool
zkl_call_join(ZklCall *call, const ZklRecord *record)
{
	if (call->uses_stored)
	{
		call->calendar = call->stored;
		call->mode = record->mode;
	}
	return call->mode == record->mode && call->has_target == (record->mode == ZKL_JOB_TARGET);
}

/* Plans the ticks after "skipped_to". Returns true if one is to run. */
static bool
make_plan(ZklCall *call, const ZklRecord *record, int64_t skipped_to)
{
	call->progress.has_skip = skipped_to != ZKL_CALENDAR_NONE;
	call->progress.skipped_to = skipped_to;
	call->progress.has_extra = call->uses_stored && zkl_status_has_extra(record);
	call->plan = zkl_calendar_plan(&call->calendar, &call->progress, call->mode != ZKL_JOB_NO_RETRY, call->now, call->horizon);
	call->outcome = call->plan.verdict == ZKL_VERDICT_TOO_LATE ? "too late" : "not due";
	call->error = call->plan.verdict == ZKL_VERDICT_OFF_SCHEDULE ? ZKL_CALL_OFF_SCHEDULE : ZKL_CALL_OK;
	return call->plan.verdict == ZKL_VERDICT_RUN;
}

bool
zkl_call_is_idle(ZklCall *call, const ZklRecord *record)
{
	if (!call->uses_stored)
		return !make_plan(call, record, ZKL_CALENDAR_NONE);
	return !make_plan(call, record, record->skipped_to) && call->plan.verdict == ZKL_VERDICT_NOT_DUE;
}

/* Plans a call of zk_job_run, whose own calendar must agree with the stored one. */
static bool
plan_within_stored(ZklCall *call, const ZklRecord *record)
{
	int64_t		own = make_plan(call, record, ZKL_CALENDAR_NONE) ? call->plan.tick : ZKL_CALENDAR_NONE;
	bool		runs = make_plan(call, record, zkl_status_excluded(record));

	own = runs ? call->plan.tick : own;
	if (own == ZKL_CALENDAR_NONE || zkl_calendar_has_tick(&call->stored, own))
		return runs;
	call->plan.tick = own;
	call->error = ZKL_CALL_FOREIGN_TICK;
	return false;
}

/* Corrects the record by the progress. */
static void
apply_progress(ZklCall *call, ZklRecord *record)
{
	uint32_t	caller = zkl_turns_caller(call->caller);

	if (call->has_target && zkl_status_target_lacks(record, call->progress.last))
	{
		if (call->reading == ZKL_READING_CURRENT)
			call->lacked = record->last_tick;
		if (call->lacked != ZKL_CALENDAR_NONE)
			zkl_status_note_lack(record, caller, zkl_status_format("%s: " ZKL_LACK_TEXT, call->caller, call->show(call->lacked)), call->now);
	}
	if (zkl_status_is_future(call->progress.unfinished, call->now))
		zkl_status_note_recurring(record,
								  "an unfinished tick is in the future; correct the clocks, and set a past tick with zk_tick_reset",
								  call->now);
	zkl_status_correct(record, call->progress.last, caller, call->now);
}

int64_t
zkl_call_missed_tick(const ZklCall *call)
{
	int64_t		tick = zkl_calendar_latest(&call->calendar, zkl_earlier(call->now, call->horizon));

	return call->progress.has_extra ? zkl_later(tick, call->progress.skipped_to) : tick;
}

/* Says why the job is overdue, unless an error already does. */
static void
note_missed_tick(const ZklCall *call, ZklRecord *record)
{
	int64_t		tick = zkl_call_missed_tick(call);

	if (record->failures == 0 && !record->unreported && record->error_at < tick)
		zkl_status_note(record, zkl_status_format("%s: too late for tick %s, which is older than max_delay", call->caller, call->show(tick)),
						call->now);
}

/* Returns true if a tick may run. */
static bool
choose_tick(ZklCall *call, ZklRecord *record)
{
	bool		scheduled = zkl_record_is_scheduled(record);
	bool		runs;

	if (zkl_call_needs_progress(call, record))
		apply_progress(call, record);
	if (record->paused)
	{
		call->outcome = "paused";
		call->error = ZKL_CALL_OK;
		return false;
	}
	runs = scheduled && !call->uses_stored ? plan_within_stored(call, record) : make_plan(call, record, record->skipped_to);
	if (call->plan.verdict == ZKL_VERDICT_TOO_LATE)
		note_missed_tick(call, record);

	/* Only now, because the record's last tick belonged to its old mode. */
	if (!scheduled)
		record->mode = call->mode;
	return runs;
}

static ZklTurnCall
turn_call(const ZklCall *call, const ZklRecord *record)
{
	ZklTurnCall turn = {.caller = zkl_turns_caller(call->caller), .tick = call->plan.tick, .now = call->now};

	turn.strict = !zkl_record_is_scheduled(record);
	turn.closes_at = zkl_calendar_closes_at(&call->calendar, turn.tick);
	turn.in_backlog = record->failures > 1 && record->tick < turn.tick && zkl_calendar_next(&call->calendar, turn.tick) <= turn.now;
	return turn;
}

/* Registers the caller as waiting, unless it has made the latest attempt. */
static void
wait_behind_attempt(const ZklCall *call, ZklRecord *record)
{
	ZklTurnCall turn = turn_call(call, record);

	if (strcmp(record->caller, call->caller) != 0)
		zkl_turns_busy(&record->turns, &turn);
}

/* Returns false if another caller comes first, or the retry must wait. */
static bool
has_turn(ZklCall *call, ZklRecord *record)
{
	ZklTurnCall turn = turn_call(call, record);

	if (zkl_status_is_delayed(record, turn.tick, turn.now))
		wait_behind_attempt(call, record);
	else if (!zkl_turns_yield(&record->turns, &turn))
		return true;
	call->outcome = "busy";
	return false;
}

/*
 * A caller yields without the lock, which it would keep from the waiting one. But only the lock
 * tells whether an unreported attempt has ended.
 *
 * In mode "no retry", a tick is over as soon as it starts. The other callers find nothing due, so
 * they must begin to wait without an open tick.
 */
bool
zkl_call_before_lock(ZklCall *call, ZklRecord *record)
{
	if (choose_tick(call, record))
		return record->unreported || has_turn(call, record);
	if (zkl_record_is_scheduled(record) && record->mode == ZKL_JOB_NO_RETRY && !record->paused &&
		(record->unreported || record->failures > 0) && call->error != ZKL_CALL_FOREIGN_TICK)
		wait_behind_attempt(call, record);
	return false;
}

/* A caller does not wait for its own attempt. */
void
zkl_call_found_busy(ZklCall *call, ZklRecord *record)
{
	ZklTurnCall turn = turn_call(call, record);

	call->outcome = "busy";
	if (turn.strict && record->tick == ZKL_CALENDAR_NONE)
		record->mode = call->mode;
	if (!record->unreported || strcmp(record->caller, call->caller) != 0)
		zkl_turns_busy(&record->turns, &turn);
}

bool
zkl_call_under_lock(ZklCall *call, ZklRecord *record)
{
	bool		runs = choose_tick(call, record);

	if (record->unreported && record->retry_delay > 0)
		record->found_dead_at = call->now;
	zkl_status_abandon(record);
	if (zkl_status_enforce_limit(record))
	{
		call->limited = record->tick;
		return false;
	}
	if (runs && has_turn(call, record))
	{
		ZklTurnCall turn = turn_call(call, record);

		zkl_status_start(record, &turn, call->caller, call->token);
		call->started = true;
	}
	return true;
}

ZklGap
zkl_call_gap(const ZklCall *call)
{
	const ZklProgress *progress = &call->progress;
	ZklGap		gap = {ZKL_CALENDAR_NONE, ZKL_CALENDAR_NONE};

	if (call->plan.gives_up && progress->unfinished > progress->skipped_to)
		gap.unfinished = progress->unfinished;
	if (progress->has_extra && call->plan.tick > progress->skipped_to)
		gap.added = progress->skipped_to;
	return gap;
}
