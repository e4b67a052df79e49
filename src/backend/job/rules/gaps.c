/*-------------------------------------------------------------------------
 *
 * gaps.c
 *	  The ticks that a job has lost, and the one of them that is reopened.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/gaps.h"

#include <string.h>

void
zkl_gaps_remove(ZklGaps *gaps, int position)
{
	gaps->n--;
	memmove(&gaps->list[position], &gaps->list[position + 1], (size_t) (gaps->n - position) * sizeof(ZklGap));
}

void
zkl_gaps_add_older(ZklGaps *gaps, const ZklGap *gap)
{
	ZklGap	   *older = &gaps->older;

	older->first = older->count > 0 ? zkl_earlier(older->first, gap->first) : gap->first;
	older->found_at = older->count > 0 ? zkl_later(older->found_at, gap->found_at) : gap->found_at;
	older->count += gap->count;
}

/* A job that is slower than its period has a gap before each attempt. Those must not displace the other kind. */
static void
make_room(ZklGaps *gaps)
{
	int			given_up = 0;
	int			oldest = 0;

	for (int i = 0; i < gaps->n; i++)
		given_up += gaps->list[i].is_given_up;
	while (gaps->list[oldest].is_given_up != (2 * given_up > gaps->n) || gaps->list[oldest].state == ZKL_GAP_REOPENED)
		oldest++;
	zkl_gaps_add_older(gaps, &gaps->list[oldest]);
	zkl_gaps_remove(gaps, oldest);
}

void
zkl_gaps_add(ZklGaps *gaps, const ZklGap *gap)
{
	int			at;

	if (gaps->n == ZKL_MAX_GAPS)
		make_room(gaps);
	for (int i = 0; gap->passed_by != 0 && i < gaps->n; i++)
		gaps->list[i].passed_by = 0;
	for (at = gaps->n++; at > 0 && gaps->list[at - 1].first > gap->first; at--)
		gaps->list[at] = gaps->list[at - 1];
	gaps->list[at] = *gap;
}

int
zkl_gaps_of_tick(const ZklGaps *gaps, int64_t tick)
{
	int			i = gaps->n - 1;

	while (i >= 0 && (gaps->list[i].first != tick || gaps->list[i].count != 1))
		i--;
	return i;
}

/* Returns how many ticks of a gap precede an instant. */
static int64_t
count_before(const ZklGap *gap, const ZklCalendar *calendar, int64_t instant)
{
	if (instant <= gap->first)
		return 0;
	if (gap->count == 1 || instant > gap->found_at)
		return gap->count;
	return zkl_earlier(gap->count, zkl_calendar_count_between(calendar, gap->first - 1, instant));
}

/* A server of 1.15 can have changed the schedule, and then leaves the gaps as they are. */
static bool
has_tick(const ZklGap *gap, const ZklCalendar *calendar, int64_t tick)
{
	return tick == gap->first ||
		(tick > gap->first && count_before(gap, calendar, tick) < gap->count &&
		 zkl_calendar_has_tick(calendar, tick) && zkl_calendar_has_tick(calendar, gap->first));
}

int
zkl_gaps_find(const ZklGaps *gaps, const ZklCalendar *calendar, int64_t tick)
{
	int			i = gaps->n - 1;

	while (i >= 0 && !has_tick(&gaps->list[i], calendar, tick))
		i--;
	return i;
}

int
zkl_gaps_reopened(const ZklGaps *gaps)
{
	int			i = gaps->n - 1;

	while (i >= 0 && gaps->list[i].state != ZKL_GAP_REOPENED)
		i--;
	return i;
}

int64_t
zkl_gaps_reopened_tick(const ZklGaps *gaps)
{
	int			position = zkl_gaps_reopened(gaps);

	return position >= 0 ? gaps->list[position].first : ZKL_CALENDAR_NONE;
}

bool
zkl_gaps_reopened_was_missed(const ZklGaps *gaps)
{
	int			position = zkl_gaps_reopened(gaps);

	return position >= 0 && !gaps->list[position].is_given_up;
}

const ZklGap *
zkl_gaps_latest(const ZklGaps *gaps, bool is_given_up)
{
	const ZklGap *latest = NULL;

	for (const ZklGap *gap = gaps->list; gap < gaps->list + gaps->n; gap++)
	{
		if (gap->is_given_up == is_given_up && (latest == NULL || gap->found_at > latest->found_at))
			latest = gap;
	}
	return latest;
}

ZklGap
zkl_gaps_take(ZklGaps *gaps, int position, const ZklCalendar *calendar, int64_t tick)
{
	ZklGap		before = gaps->list[position];
	ZklGap		taken = before;
	ZklGap		after = before;

	before.count = count_before(&taken, calendar, tick);
	after.count -= before.count + 1;
	after.first = zkl_calendar_next(calendar, tick);
	taken.first = tick;
	taken.count = 1;
	taken.passed_by = 0;
	zkl_gaps_remove(gaps, position);
	if (before.count > 0)
		zkl_gaps_add(gaps, &before);
	if (after.count > 0)
		zkl_gaps_add(gaps, &after);
	return taken;
}

/* Removes the ticks from an instant on. The gaps of another schedule stay whole. */
static void
remove_from(ZklGaps *gaps, const ZklCalendar *calendar, int64_t instant)
{
	if (gaps->older.first >= instant)
		gaps->older.count = 0;
	for (int i = gaps->n - 1; i >= 0; i--)
	{
		ZklGap	   *gap = &gaps->list[i];

		if (gap->state != ZKL_GAP_FINAL || gap->first >= instant)
			gap->count = count_before(gap, calendar, instant);
		if (gap->count == 0)
			zkl_gaps_remove(gaps, i);
	}
}

/* Adds a gap that a plan has found. If it was there before, it keeps its time, until an attempt passes it. */
static void
add_found(ZklGaps *gaps, const ZklGaps *former, ZklGap found)
{
	for (const ZklGap *gap = former->list; gap < former->list + former->n; gap++)
	{
		if (gap->first == found.first && gap->count == found.count && gap->state != ZKL_GAP_FINAL &&
			(found.passed_by == 0 || gap->passed_by != 0))
			found = *gap;
	}
	zkl_gaps_add(gaps, &found);
}

void
zkl_gaps_note_plan(ZklGaps *gaps, const ZklCalendar *calendar, const ZklPlan *plan, int64_t token, int64_t now)
{
	const ZklGaps former = *gaps;
	ZklGap		abandoned = {.first = plan->abandoned, .count = 1, .found_at = now, .is_given_up = true};
	ZklGap		missed = {.first = plan->first_skipped, .count = plan->skipped, .found_at = now, .passed_by = token};
	bool		has_abandoned = plan->abandoned != ZKL_CALENDAR_NONE;

	remove_from(gaps, calendar, has_abandoned ? abandoned.first : missed.count > 0 ? missed.first : plan->tick);
	abandoned.state = ZKL_GAP_UNPASSED;
	missed.state = token != 0 ? ZKL_GAP_LOST : ZKL_GAP_UNPASSED;
	if (has_abandoned)
		add_found(gaps, &former, abandoned);
	if (missed.count > 0)
		add_found(gaps, &former, missed);
}

/* A server of 1.15 that finds such a tick done, and passes it, leaves its gap. */
void
zkl_gaps_pass(ZklGaps *gaps, int64_t last_tick, int64_t tick)
{
	for (ZklGap *gap = gaps->list; gap < gaps->list + gaps->n; gap++)
	{
		if (gap->state == ZKL_GAP_UNPASSED && gap->first < tick)
			gap->state = last_tick < gap->first ? ZKL_GAP_LOST : ZKL_GAP_FINAL;
	}
}

void
zkl_gaps_drop_replaced(ZklGaps *gaps, int64_t last_tick)
{
	int64_t		passed = ZKL_CALENDAR_NONE;
	int			kept = 0;

	for (int i = 0; i < gaps->n; i++)
	{
		if (gaps->list[i].passed_by != 0)
			passed = gaps->list[i].first;
	}
	for (const ZklGap *gap = gaps->list; gap < gaps->list + gaps->n; gap++)
	{
		if (gap->is_given_up || gap->state != ZKL_GAP_UNPASSED || (gap->first > last_tick && gap->first != passed))
			gaps->list[kept++] = *gap;
	}
	gaps->n = kept;
}

void
zkl_gaps_make_final(ZklGaps *gaps)
{
	for (ZklGap *gap = gaps->list; gap < gaps->list + gaps->n; gap++)
	{
		gap->state = ZKL_GAP_FINAL;
		gap->passed_by = 0;
	}
}
