/*-------------------------------------------------------------------------
 *
 * stored.h
 *	  Check a schedule in its stored form, and build its calendar.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_STORED_H
#define ZKL_STORED_H

#include "datatype/timestamp.h"

#include "backend/job/rules/record.h"

/* Sets the record's schedule and zone, or raises 22023. Its first_at must be set. */
extern void zkl_stored_set(ZklRecord *record, const char *schedule, const char *time_zone);

/*
 * Builds the calendar of a record that has a schedule. If this server lacks the time zone, it
 * reports that at "elevel" and returns false. "name" is the job's, in UTF-8.
 */
extern bool zkl_stored_calendar(const ZklRecord *record, const char *name, int elevel, ZklCalendar *calendar);

#endif							/* ZKL_STORED_H */
