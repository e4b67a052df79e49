/*-------------------------------------------------------------------------
 *
 * deadline.h
 *	  Whether a batch may stop at its deadline without failing the attempt.
 *
 * A clean stop finishes the tick, and leaves the remaining rows to the next one. This file is pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_DEADLINE_H
#define ZKL_DEADLINE_H

#include <stdint.h>

/* The deadline of an attempt that has none. */
#define ZKL_NO_DEADLINE		INT64_MAX

typedef struct ZklDeadline
{
	int64_t		at;
	bool		has_deleted;	/* a batch of the attempt has deleted a row */
	bool		in_backlog;		/* the next tick was already due when the
								 * attempt began */
	bool		is_reopened;	/* an operator has asked for the tick */
} ZklDeadline;

typedef enum ZklStop
{
	ZKL_STOP_CLEAN,
	ZKL_STOP_COPY,				/* a copy restarts at its first row, and might
								 * never finish */
	ZKL_STOP_NOTHING_DELETED	/* an empty retry would clear the failure of
								 * the attempt before it */
} ZklStop;

/* Returns the microseconds until the deadline: 0 if it has passed, and INT64_MAX if there is none. */
extern int64_t zkl_deadline_time_left(const ZklDeadline *deadline, int64_t now);

/* Judges the stop of a batch. "deletes" is true for a move or a purge. */
extern ZklStop zkl_deadline_judge_stop(const ZklDeadline *deadline, bool deletes);

#endif							/* ZKL_DEADLINE_H */
