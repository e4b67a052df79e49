/*-------------------------------------------------------------------------
 *
 * status.h
 *	  How attempts change a job record, and the state that follows from it.
 *
 * An attempt writes the record when it starts, and reports when it ends. The report can be lost,
 * or arrive after the next attempt has started. Each change can be applied twice, because a writer
 * whose reply was lost applies it again. This file is pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_STATUS_H
#define ZKL_STATUS_H

#include "backend/job/record.h"

typedef enum ZklEnding
{
	ZKL_ENDING_DONE,
	ZKL_ENDING_FAILED,
	ZKL_ENDING_VOID				/* the tick proved done before the work began */
} ZklEnding;

typedef struct ZklReport
{
	ZklEnding	ending;
	bool		tick_is_over;	/* the progress has it, so it will not run
								 * again */
	int64_t		token;
	int64_t		duration;
	int64_t		now;
	const char *error;			/* for ZKL_ENDING_FAILED */
} ZklReport;

/* Counts an unreported attempt as failed. The caller knows that its lock is gone. */
extern void zkl_status_abandon(ZklRecord *record, int64_t now);

extern void zkl_status_start(ZklRecord *record, const ZklTurnCall *call, const char *caller, int64_t token);
extern void zkl_status_report(ZklRecord *record, const ZklReport *report);

/* Applies the job's progress, which must have been read after the record. */
extern void zkl_status_correct(ZklRecord *record, int64_t last_tick);

/* Returns the instant after which the remaining ticks begin, or ZKL_CALENDAR_NONE. */
extern int64_t zkl_status_position(const ZklRecord *record);

/* Returns the tick that runs next. An unreported attempt counts as running, here and below. */
extern int64_t zkl_status_next_tick(const ZklRecord *record, const ZklCalendar *calendar, int64_t now);

/* Is the last tick outside the schedule? Every call then fails before it starts an attempt. */
extern bool zkl_status_is_off_schedule(const ZklRecord *record, const ZklCalendar *calendar);

/* Returns the column "state" of zk_jobs, for a job with a schedule. */
extern const char *zkl_status_state(const ZklRecord *record, const ZklCalendar *calendar, int64_t now);

#endif							/* ZKL_STATUS_H */
