/*-------------------------------------------------------------------------
 *
 * choice.h
 *	  The parts of choosing a tick that attempt.c repeats under the lock.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_CHOICE_H
#define ZKL_CHOICE_H

#include "backend/job/attempt.h"

/* How the job record and the progress relate when they are read. */
typedef enum ZklReading
{
	ZKL_READING_STALE,			/* both can be slightly old */
	ZKL_READING_CURRENT,		/* the progress is not older than the record */
	ZKL_READING_SAME_SNAPSHOT	/* a target's progress can be older */
} ZklReading;

/*
 * Continues after a read of the job record: reads the progress, corrects the record in memory and
 * makes the plan. Returns true if a tick may run.
 */
extern bool zkl_choice_plan(ZklAttempt *attempt, ZklReading reading);

/* Returns false, and sets the outcome, if another caller comes first or the retry must wait. */
extern bool zkl_choice_has_turn(ZklAttempt *attempt);

/* Describes the call for turns.h. */
extern ZklTurnCall zkl_choice_turn_call(const ZklAttempt *attempt, const ZklRecord *record);

/*
 * Raises an error if the last tick is not in the schedule, unless the job is paused. A caller that
 * has read the job record must write it first, so that zk_jobs shows this failure.
 */
extern void zkl_choice_refuse_off_schedule(const ZklAttempt *attempt);

/* Warns once in a call. The job record must have been written. */
extern void zkl_choice_warn_of_lack(ZklAttempt *attempt);

/* Returns the text for last_error, after a target has lacked a tick. */
extern char *zkl_choice_describe_lack(const ZklAttempt *attempt);

#endif							/* ZKL_CHOICE_H */
