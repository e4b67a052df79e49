/*-------------------------------------------------------------------------
 *
 * change.h
 *	  What the functions for operators share: one logged change of a job record.
 *
 * Each function is one conditional write of the job record, and so is not transactional. An attempt
 * starts with such a write too. One of the two therefore sees the other.
 *
 *	store = zkl_change_begin(fcinfo);
 *	do
 *	{
 *		zkl_store_read(store);
 *		... change store->record ...
 *	} while (!zkl_change_write(store, "what the user did"));
 *
 * A write can be executed although it seems to conflict. The next pass then finds nothing left to
 * change, so what a function reports must outlast the pass that has found it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_CHANGE_H
#define ZKL_CHANGE_H

#include "datatype/timestamp.h"
#include "fmgr.h"

#include "backend/job/rules/status.h"
#include "backend/job/store.h"

/* Returns the store of the job that the first argument names. */
extern ZklStore *zkl_change_begin(FunctionCallInfo fcinfo);

/*
 * Like zkl_store_write() and zkl_store_remove(). They log the change, also if its result stays
 * unknown. Afterwards, store->sent tells whether the call has changed anything.
 */
extern bool zkl_change_write(ZklStore *store, const char *change);
extern bool zkl_change_remove(ZklStore *store, const char *change);

/* Counts the latest attempt as failed if it has ended without a report. */
extern void zkl_change_check_attempt(ZklStore *store);

/*
 * Does that, and corrects the last tick unless a target has it. Returns the latest tick of the tick
 * record, also an unfinished one.
 */
extern TimestampTz zkl_change_refresh(ZklStore *store);

/* Returns the instant after which the ticks are neither over nor skipped. */
extern TimestampTz zkl_change_position(const ZklRecord *record);

/* Puts into last_error what the current user has done. */
extern void zkl_change_note(ZklRecord *record, const char *change);

/* Returns a positive interval in microseconds, or 0 for a null. Otherwise it raises 22023 with the hint. */
extern int64 zkl_change_duration_argument(FunctionCallInfo fcinfo, int argno, const char *name, const char *hint);

/* Returns the text of such a duration for the log. */
extern char *zkl_change_describe_duration(int64 length);

extern bool zkl_change_is_in_calendar(TimestampTz instant);

/* Returns the job's next tick as the result of the function. */
extern Datum zkl_change_next_tick(FunctionCallInfo fcinfo, const ZklRecord *record, const ZklCalendar *calendar);

#endif							/* ZKL_CHANGE_H */
