/*-------------------------------------------------------------------------
 *
 * last_error.h
 *	  The error of a job record, and its text in last_error.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_LAST_ERROR_H
#define ZKL_LAST_ERROR_H

#include "backend/job/rules/state.h"

/*
 * Users' queries search last_error for these phrases, so they must not be reworded. zklock itself reads the events of
 * the record.
 */
#define ZKL_CAUGHT_TEXT	"work may be missing, because the command has caught %s"
#define ZKL_LACK_TEXT	"the target lacks the finished tick %s"
#define ZKL_NO_ROW_TEXT	" and has no row for the job; record its last tick there with zk_fence_once_reset"
#define ZKL_NO_TICK_TEXT " and has no tick for the job; record its last tick there with zk_fence_once_reset"

/* last_error shows a gap for this time. */
#define ZKL_GAP_PERIOD	ZKL_CALENDAR_DAY

/* Returns the text of an instant, which lasts until the next call. */
typedef const char *(*ZklShowInstant) (int64_t instant);

/* Formats a text for the next functions. It lasts until the next call. */
extern const char *zkl_status_format(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Returns the error as last_error shows it, with the recent gaps. It lasts until the next zkl_status_format(). */
extern const char *zkl_status_shown_error(const ZklRecord *record, ZklShowInstant show, int64_t now);

/* Replaces the error with a text that belongs to no attempt. */
extern void zkl_status_note(ZklRecord *record, const char *text, int64_t now);

/*
 * The same for a text that can recur with every call. It replaces no error that is less than a minute old, and then
 * returns false.
 */
extern bool zkl_status_note_recurring(ZklRecord *record, const char *text, int64_t now);

/* Replaces only the text. One that does not fit is cut between two characters, and ends with a mark. */
extern void zkl_status_set_error(ZklRecord *record, const char *text);

/* Is the error still the one with which max_attempts has given this gap's tick up? */
extern bool zkl_status_has_error_of(const ZklRecord *record, const ZklGap *gap);

#endif							/* ZKL_LAST_ERROR_H */
