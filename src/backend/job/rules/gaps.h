/*-------------------------------------------------------------------------
 *
 * gaps.h
 *	  The ticks that a job has lost, and the one of them that is reopened.
 *
 * gap		consecutive ticks that were missed, or one tick that was given up. A tick is "missed" if it has closed
 *			without a start. It is "given up" if it has reached max_attempts, or has closed unfinished.
 * reopened	a gap of one tick that zk_job_reopen has requested. A job has at most one.
 *
 * The progress is a single instant, so it cannot show that a tick before it is not done. The gaps are the only
 * record of that. A tick leaves them as soon as it is done or can run in the ordinary way, and a tick that is not
 * in them is never reopened. This file is pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_GAPS_H
#define ZKL_GAPS_H

#include "backend/job/rules/calendar.h"

#define ZKL_MAX_GAPS	8

typedef enum ZklGapState
{
	ZKL_GAP_LOST,				/* its ticks can be reopened */
	ZKL_GAP_UNPASSED,			/* likewise, while the progress is before it.
								 * The attempt that passes it makes it LOST */
	ZKL_GAP_REOPENED,
	ZKL_GAP_FINAL,				/* it is only reported, because its ticks may
								 * be done or belong to another schedule */
	ZKL_GAP_STATES
} ZklGapState;

typedef struct ZklGap
{
	int64_t		first;
	int64_t		count;
	int64_t		found_at;		/* no tick of it is later */
	bool		is_given_up;
	ZklGapState state;
	int64_t		failures;		/* of the tick that max_attempts has given up,
								 * or since it was reopened */
	int64_t		claim;			/* the token with which its tick was last
								 * claimed after it was reopened, or 0 */
	int64_t		passed_by;		/* the token of the attempt that has passed
								 * it. Only the latest missed gap has one */
} ZklGap;

/* In the order of their first ticks. */
typedef struct ZklGaps
{
	int			n;
	ZklGap		list[ZKL_MAX_GAPS];

	/*
	 * The sum of those that a full list has lost. It has only "first",
	 * "count" and "found_at", and its ticks need not be consecutive.
	 */
	ZklGap		older;
} ZklGaps;

/* Adds a gap. A full list moves the oldest of the kind that it has more of to "older", but never the reopened one. */
extern void zkl_gaps_add(ZklGaps *gaps, const ZklGap *gap);
extern void zkl_gaps_add_older(ZklGaps *gaps, const ZklGap *gap);

/* These return the position of a gap, or -1. The first finds only a gap of that one tick. */
extern int	zkl_gaps_of_tick(const ZklGaps *gaps, int64_t tick);
extern int	zkl_gaps_find(const ZklGaps *gaps, const ZklCalendar *calendar, int64_t tick);
extern int	zkl_gaps_reopened(const ZklGaps *gaps);

/* Returns the latest gap of a kind, or NULL. */
extern const ZklGap *zkl_gaps_latest(const ZklGaps *gaps, bool is_given_up);

/* Returns the reopened tick, or ZKL_CALENDAR_NONE. */
extern int64_t zkl_gaps_reopened_tick(const ZklGaps *gaps);

/* Is a tick reopened that was missed, and not given up? */
extern bool zkl_gaps_reopened_was_missed(const ZklGaps *gaps);

extern void zkl_gaps_remove(ZklGaps *gaps, int position);

/* Removes a tick from the gap at this position, which has it. Returns that tick as a gap of its own. */
extern ZklGap zkl_gaps_take(ZklGaps *gaps, int position, const ZklCalendar *calendar, int64_t tick);

/*
 * Records the ticks that a plan leaves behind, and removes those from the plan's tick on. "token" is that of the
 * attempt that starts, or 0. Another plan for the same progress replaces the result.
 */
extern void zkl_gaps_note_plan(ZklGaps *gaps, const ZklCalendar *calendar, const ZklPlan *plan, int64_t token,
							   int64_t now);

/* An attempt at a tick starts, and has read this progress. */
extern void zkl_gaps_pass(ZklGaps *gaps, int64_t last_tick, int64_t tick);

/* A server of 1.15 that passes missed ticks records its own gap for them, and leaves the unpassed one. Removes that. */
extern void zkl_gaps_drop_replaced(ZklGaps *gaps, int64_t last_tick);

/* The ticks or the mode of the job change. */
extern void zkl_gaps_make_final(ZklGaps *gaps);

#endif							/* ZKL_GAPS_H */
