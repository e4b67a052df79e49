/*-------------------------------------------------------------------------
 *
 * change.c
 *	  What an operator's change does to a job, whether it is allowed, and what it gives up.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/change.h"

#include <strings.h>

#define NONE	ZKL_CALENDAR_NONE

void
zkl_change_init(ZklChange *change, const char *user, ZklShowInstant show)
{
	ZklChange	empty = {.user = user, .show = show, .claimed = NONE, .given_up = NONE, .running = NONE, .added = NONE, .reopened = NONE};

	*change = empty;
}

/* Counts a dead attempt as failed, and corrects the last tick unless a target has it. */
static void
refresh(const ZklChange *change, ZklRecord *record)
{
	if (!change->attempt_runs)
		zkl_status_abandon(record);
	if (record->mode != ZKL_JOB_TARGET)
		zkl_status_correct(record, change->last, 0, change->now);
	zkl_status_settle_extra(record);
}

/* Returns the instant after which the ticks are neither over nor skipped. */
static int64_t
position(const ZklChange *change, const ZklRecord *record)
{
	int64_t		last = record->mode == ZKL_JOB_TARGET ? record->last_tick : change->last;

	if (record->mode == ZKL_JOB_NO_RETRY && change->attempt_runs)
		last = zkl_later(last, record->tick);
	return zkl_later(last, record->skipped_to);
}

/* Puts into last_error what the user has done to a tick. */
static void
note(const ZklChange *change, ZklRecord *record, const char *before, int64_t tick, const char *after)
{
	zkl_status_note(record, zkl_status_format("user \"%s\" %s %s %s", change->user, before, change->show(tick), after), change->now);
}

/* Do both records have the same ticks, and keep their progress in the same way? */
static bool
has_same_ticks(const ZklRecord *a, const ZklRecord *b)
{
	ZklPattern	of_a;
	ZklPattern	of_b;
	ZklPatternFault fault;

	return zkl_record_is_scheduled(a) && a->mode == b->mode && a->first_at == b->first_at && strcasecmp(a->zone, b->zone) == 0 &&
		zkl_pattern_parse(a->schedule, &of_a, &fault) && zkl_pattern_parse(b->schedule, &of_b, &fault) &&
		zkl_pattern_equal(&of_a, &of_b);
}

/*
 * Returns the latest tick up to "limit" that the progress can have and the calendar lacks. Such a tick
 * was added, or belongs to an earlier schedule. It stops every call unless a skip covers it.
 */
static int64_t
latest_foreign_tick(const ZklChange *change, const ZklRecord *record, const ZklCalendar *calendar, int64_t limit)
{
	/* A target can have the tick of any attempt, because a reply can be lost. */
	bool		may_have_tick = record->mode == ZKL_JOB_TARGET || record->unreported || record->failures > 0;
	int64_t		ticks[] = {record->last_tick, change->last, change->claimed, may_have_tick ? record->tick : NONE};
	int64_t		latest = NONE;

	for (size_t i = 0; i < sizeof(ticks) / sizeof(ticks[0]); i++)
		if (ticks[i] >= zkl_calendar_next(calendar, NONE) && ticks[i] <= limit && !zkl_calendar_has_tick(calendar, ticks[i]))
			latest = zkl_later(latest, ticks[i]);
	return latest;
}

/*
 * Sets where the ticks of another schedule begin. They must lie ahead, or they could repeat work of
 * the old ones. Another zone or mode needs first_at, because these are easily omitted by mistake.
 */
static bool
replace_ticks(const ZklChange *change, ZklRecord *record, const ZklDefinition *definition)
{
	record->extra = NONE;
	if (!definition->has_first_at && record->mode == definition->old->mode && strcasecmp(record->zone, definition->old->zone) == 0)
	{
		record->skipped_to = zkl_later(change->now, zkl_later(record->skipped_to, zkl_status_started(record)));
		return true;
	}

	/* An old tick can have started since the transaction began. */
	record->skipped_to = latest_foreign_tick(change, record, &definition->calendar, ZKL_CALENDAR_NEVER);
	return record->first_at >= definition->transaction_start;
}

/* Keeps the new ticks clear of those that have started. Returns false if one of them is open. */
static bool
exclude_started(ZklChange *change, ZklRecord *record, const ZklRecord *old, const ZklCalendar *calendar)
{
	bool		to_target = record->mode == ZKL_JOB_TARGET;
	bool		moves = to_target != (old->mode == ZKL_JOB_TARGET);
	int64_t		started = zkl_status_started(old);

	if (!change->exists && !to_target)
		record->last_tick = change->last;
	else if (record->mode == old->mode)
		started = zkl_earlier(started, zkl_status_excluded(old));
	else
	{
		if (old->mode != ZKL_JOB_TARGET)
			started = zkl_later(started, change->claimed);

		/* An attempt of a removed schedule may yet claim a later tick. */
		if (started != NONE && zkl_change_needs_lock(record, old) && change->lock_is_taken)
			started = zkl_later(started, change->now);
		change->latest = started;
		change->tick = zkl_calendar_next_open(calendar, zkl_later(record->skipped_to, to_target ? NONE : change->last), change->now);
		if (moves && change->tick <= started)
			return false;
		if ((moves && started > change->claimed) || (old->mode == ZKL_JOB_NO_RETRY && record->unreported))
			record->floor = zkl_later(record->floor, started);

		/* The new mode would take the record of a failed tick as done. */
		if (old->mode == ZKL_JOB_NO_RETRY && !record->unreported)
			record->token = 0;
	}

	/* A longer max_delay must not open them later. */
	started = zkl_later(started, record->floor);
	if (zkl_calendar_next(calendar, record->skipped_to) <= started)
		record->skipped_to = started;
	return true;
}

/* Returns the first tick of a job after "instant". Without a calendar, only its latest attempt is known. */
static int64_t
next_known_tick(const ZklChange *change, const ZklRecord *record, int64_t instant)
{
	if (change->calendar != NULL)
		return zkl_calendar_next(change->calendar, instant);
	return record->tick > instant ? record->tick : ZKL_CALENDAR_NEVER;
}

/* Returns the first old tick after "instant" that is due, and that the new schedule does not run. */
static int64_t
next_given_up(const ZklChange *change, const ZklRecord *record, const ZklDefinition *definition, int64_t instant)
{
	bool		same_ticks = has_same_ticks(definition->old, record);
	int64_t		tick = same_ticks ? zkl_calendar_next_open(change->calendar, instant, change->now) :
		next_known_tick(change, definition->old, instant);

	for (; tick <= change->now; tick = same_ticks ? ZKL_CALENDAR_NEVER : next_known_tick(change, definition->old, tick))
		if (zkl_calendar_next_open(&definition->calendar, zkl_later(record->skipped_to, tick - 1), change->now) != tick)
			return tick;
	return NONE;
}

/* Sets the verdict and last_error if the new schedule gives up a tick that is due. */
static void
note_loss(ZklChange *change, ZklRecord *record, const ZklDefinition *definition)
{
	const ZklRecord *old = definition->old;
	int64_t		tick = next_given_up(change, record, definition, position(change, old));
	bool		only_running;

	if (zkl_status_has_extra(old) &&
		(!has_same_ticks(old, record) || (zkl_calendar_closes_at(change->calendar, old->extra) > change->now &&
										  zkl_calendar_closes_at(&definition->calendar, old->extra) <= change->now)))
		tick = old->extra;
	only_running = record->unreported && record->tick == tick && next_given_up(change, record, definition, tick) == NONE;
	change->running = only_running ? tick : NONE;
	change->given_up = only_running ? NONE : tick;
	if (only_running)
		note(change, record, "changed the schedule while tick", tick, "was running; it is not tried again");
	else if (tick != NONE)
		note(change, record, "changed the schedule, and gave up the due ticks from", tick, "on");
}

ZklChangeError
zkl_change_schedule(ZklChange *change, ZklRecord *record, const ZklDefinition *definition)
{
	const ZklRecord *old = definition->old;

	if (record->mode == ZKL_JOB_NO_RETRY)
		zkl_record_clear_retry(record);
	if (!zkl_record_is_scheduled(old))
		record->skipped_to = record->first_at == NONE ? change->now : NONE;
	else if (!has_same_ticks(old, record) && !replace_ticks(change, record, definition))
		return ZKL_CHANGE_NEEDS_FIRST_AT;
	if (!change->attempt_runs)
		zkl_status_abandon(record);
	if (!exclude_started(change, record, old, &definition->calendar))
		return ZKL_CHANGE_REPEATS;
	note_loss(change, record, definition);
	return ZKL_CHANGE_OK;
}

void
zkl_change_unschedule(ZklChange *change, ZklRecord *record)
{
	int64_t		due;

	change->running = change->attempt_runs ? record->tick : NONE;
	refresh(change, record);
	change->added = zkl_status_has_extra(record) && record->extra != change->running ? record->extra : NONE;
	due = next_known_tick(change, record, zkl_later(position(change, record), change->running));
	change->given_up = due <= change->now ? due : NONE;
}

/* Returns the time below which the skip must not go. The progress does not have the ticks of an earlier mode. */
static int64_t
lowest_skip(const ZklChange *change, const ZklRecord *record)
{
	int64_t		first = zkl_calendar_next(change->calendar, NONE);
	int64_t		unskipped = zkl_calendar_next(change->calendar, record->skipped_to);
	int64_t		lowest = zkl_later(record->extra, latest_foreign_tick(change, record, change->calendar, record->skipped_to));

	if (record->floor >= first && record->floor < unskipped)
		lowest = zkl_later(lowest, record->floor);
	if (record->mode == ZKL_JOB_TARGET && change->claimed >= first && change->claimed < unskipped)
		lowest = zkl_later(lowest, change->claimed);
	return zkl_earlier(lowest, record->skipped_to);
}

void
zkl_change_skip(ZklChange *change, ZklRecord *record, int64_t up_to)
{
	const ZklCalendar *calendar = change->calendar;
	int64_t		before = record->skipped_to;
	int64_t		lowest;

	refresh(change, record);
	lowest = lowest_skip(change, record);
	if (zkl_status_has_extra(record) && zkl_calendar_closes_at(calendar, record->extra) > change->now)
		change->given_up = record->extra;
	else if (before != up_to)
		change->given_up = zkl_calendar_next_open(calendar, position(change, record), change->now);
	if (change->given_up > up_to)
		change->given_up = NONE;

	/* Repeating or undoing a skip does not excuse a later tick's failure. */
	if (up_to > before || up_to >= record->tick)
		record->failures = record->owner = 0;
	if (up_to >= record->extra)
		record->extra = NONE;
	record->skipped_to = zkl_later(up_to, lowest);

	/* The skip also marks where a changed schedule begins. */
	if (record->skipped_to < before && lowest != NONE && !zkl_calendar_has_tick(calendar, lowest))
	{
		int64_t		first = zkl_calendar_next_open(calendar, zkl_status_position(record), change->now);

		change->reopened = first <= before ? first : NONE;
	}
}

ZklChangeError
zkl_change_add_tick(ZklChange *change, ZklRecord *record)
{
	int64_t		missed;

	/* The last write was executed, and the tick may be done already. */
	if (change->added != NONE && record->skipped_to == change->added)
		return ZKL_CHANGE_OK;
	refresh(change, record);
	if (zkl_status_is_off_schedule(record, change->calendar, record->last_tick))
		return ZKL_CHANGE_OFF_SCHEDULE;
	change->added = change->given_up = NONE;
	change->tick = record->unreported ? record->tick : zkl_status_next_tick(record, change->calendar, change->now);
	if (record->unreported || change->tick <= change->now || change->tick == record->extra)
		return ZKL_CHANGE_OK;
	change->latest = zkl_later(record->skipped_to, zkl_status_started(record));
	if (change->now <= change->latest)
		return ZKL_CHANGE_TOO_EARLY;
	missed = zkl_status_has_extra(record) ? record->extra : zkl_calendar_next(change->calendar, position(change, record));
	change->given_up = missed <= change->now ? missed : NONE;
	if (change->given_up != NONE)
		note(change, record, "added a tick, and gave up the missed ticks from", missed, "on");
	record->skipped_to = record->extra = change->tick = change->added = change->now;
	return ZKL_CHANGE_OK;
}

void
zkl_change_pause(ZklRecord *record, bool paused)
{
	/* No caller can take its turn during a pause. */
	if (record->paused != paused)
		record->turns.deadline = NONE;
	record->paused = paused;
}

ZklChangeError
zkl_change_retry(ZklRecord *record, int64_t delay, int64_t max_attempts)
{
	if (record->mode == ZKL_JOB_NO_RETRY && (delay > 0 || max_attempts > 0))
		return ZKL_CHANGE_NO_RETRY;
	if (max_attempts == 0 && record->tried > 0)
		zkl_record_clear_retry(record);
	record->retry_delay = delay;
	record->max_attempts = max_attempts;
	return ZKL_CHANGE_OK;
}
