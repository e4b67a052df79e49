/*-------------------------------------------------------------------------
 *
 * record.h
 *	  The job record: a job's schedule, its latest attempt and its callers.
 *
 * The coordinator keeps one for each job, as a JSON object; doc/internals/formats.md has the keys.
 * The files in rules/ make every decision about it. Their callers read, write and word the verdict.
 *
 * progress		the latest finished tick. The target has it in mode "target", and otherwise the
 *				tick record. Each is blind to the other's ticks. The job record only has a copy.
 * caller		a server or client that asks for a tick; see call.h and turns.h.
 * attempt		one start of a tick, under the job's lock; see status.h.
 * change		a request of an operator; see change.h.
 *
 * The rules, which test/unit/test_job_explorer.c checks for every short sequence of steps:
 *
 * 1. No finished tick starts again, and in mode "no retry" no started one. The exceptions are a reset,
 *	  a loss of data in the target, and a target's ticks in another mode after zk_job_unschedule.
 * 2. No due tick is given up without a WARNING or a text in last_error.
 * 3. When the faults end, a healthy caller runs the next tick, also behind a broken caller.
 * 4. zk_jobs hides no failure, and reports none that did not happen.
 *
 * Instants are those of calendar.h, and ZKL_CALENDAR_NONE if absent. Text is UTF-8. This file is
 * pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RECORD_H
#define ZKL_RECORD_H

#include "backend/job/rules/calendar.h"
#include "backend/job/rules/turns.h"

#define ZKL_RECORD_SIZE		1024
#define ZKL_ZONE_SIZE		49
#define ZKL_CALLER_SIZE		128
#define ZKL_ERROR_SIZE		640

/* Keys of later releases are kept up to this total length. */
#define ZKL_RECORD_UNKNOWN	80

/* The longest max_delay and timeout, in microseconds. It is longer than the calendar. */
#define ZKL_DURATION_MAX	INT64_C(999999999999999999)

typedef enum ZklJobMode
{
	ZKL_JOB_RETRY,
	ZKL_JOB_NO_RETRY,
	ZKL_JOB_TARGET,
	ZKL_JOB_MODES
} ZklJobMode;

extern const char *const zkl_job_modes[ZKL_JOB_MODES];

typedef struct ZklRecord
{
	/*
	 * An operator sets these. zk_job_run sets the mode of a job without a
	 * schedule.
	 */
	char		schedule[ZKL_SCHEDULE_MAX + 1]; /* "" = none */
	char		zone[ZKL_ZONE_SIZE];
	ZklJobMode	mode;
	int64_t		max_delay;		/* microseconds; 0 = none */
	int64_t		timeout;		/* likewise */
	int64_t		first_at;
	bool		paused;
	int64_t		retry_delay;	/* microseconds; 0 = none */
	int64_t		max_attempts;	/* 0 = no limit */

	/* Which ticks remain. */
	int64_t		last_tick;		/* a copy of the progress */
	int64_t		skipped_to;		/* no regular tick up to here starts */
	int64_t		extra;			/* an added tick that is not done; the skip
								 * ends there */
	int64_t		floor;			/* a tick of an earlier mode, until a later
								 * one is done; no skip is undone below it */

	/* The latest attempt. */
	int64_t		token;			/* of its lock; 0 = there was none */
	int64_t		tick;
	char		caller[ZKL_CALLER_SIZE];
	int64_t		started_at;
	bool		unreported;		/* it runs, or has ended without a report */
	int64_t		attempt_timeout;	/* the timeout that it began with */
	int64_t		duration;		/* microseconds; 0 = not known */

	int64_t		failures;		/* since the last success or skip */
	int64_t		tried;			/* with max_attempts: those of tried_tick */
	int64_t		tried_tick;
	int64_t		found_dead_at;	/* with retry_delay: when an attempt was found
								 * without its lock */
	int64_t		error_token;	/* of the attempt that "error" describes; 0 =
								 * it describes none */
	int64_t		error_at;
	char		error[ZKL_ERROR_SIZE];

	/*
	 * After a target has lacked a finished tick, the hash of the caller whose
	 * success ends the failures. 0 = that of any caller does.
	 */
	int64_t		owner;

	ZklTurns	turns;
	char		unknown[ZKL_RECORD_UNKNOWN + 1];	/* JSON members, each
													 * after a comma */
} ZklRecord;

static inline bool
zkl_record_is_scheduled(const ZklRecord *record)
{
	return record->schedule[0] != '\0';
}

/* Removes the retry settings and their count. */
extern void zkl_record_clear_retry(ZklRecord *record);

/* Makes the record of a job about which nothing is known. */
extern void zkl_record_init(ZklRecord *record);

/*
 * Returns the length, which is less than ZKL_RECORD_SIZE. The error is cut to fit. In the
 * longest records, keys that 1.2 does not know can be left out too.
 */
extern size_t zkl_record_write(const ZklRecord *record, char buf[ZKL_RECORD_SIZE]);

/*
 * Reads any bytes. Returns false, and an empty record, if they are not a JSON object with a mode,
 * or if a known key has an invalid value. A schedule that is returned can be parsed.
 */
extern bool zkl_record_read(const char *bytes, size_t len, ZklRecord *record);

#endif							/* ZKL_RECORD_H */
