/*-------------------------------------------------------------------------
 *
 * last_error.c
 *	  The error of a job record, and its text in last_error.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/last_error.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#define NOTE_PERIOD		(60 * ZKL_CALENDAR_SECOND)

const char *
zkl_status_format(const char *format, ...)
{
	static char text[2 * ZKL_ERROR_SIZE];
	va_list		arguments;

	va_start(arguments, format);
	vsnprintf(text, sizeof(text), format, arguments);
	va_end(arguments);
	return text;
}

void
zkl_status_set_error(ZklRecord *record, const char *text)
{
	zkl_record_copy_text(record->error, sizeof(record->error), text);
}

bool
zkl_status_has_error_of(const ZklRecord *record, const ZklGap *gap)
{
	return gap->is_given_up && gap->failures > 0 && gap->state != ZKL_GAP_REOPENED && record->error_token == 0 &&
		record->error_at <= gap->found_at;
}

const char *
zkl_status_shown_error(const ZklRecord *record, ZklShowInstant show, int64_t now)
{
	const ZklGap *given_up = zkl_gaps_latest(&record->gaps, true);
	const ZklGap *missed = zkl_gaps_latest(&record->gaps, false);
	char		before[80] = "";
	char		after[160] = "";
	char		total[48] = "";
	int64_t		lost = zkl_gaps_count(&record->gaps);

	if (given_up != NULL && zkl_status_has_error_of(record, given_up))
		snprintf(before, sizeof(before), "the tick is given up after %" PRId64 " failed attempt%s; ",
				 given_up->failures, given_up->failures == 1 ? "" : "s");
	if (missed == NULL || missed->found_at <= now - ZKL_GAP_PERIOD)
		missed = given_up;
	if (missed != NULL && missed->found_at > now - ZKL_GAP_PERIOD)
		snprintf(after, sizeof(after), "%s%" PRId64 " %s missed, the first at %s", record->error[0] != '\0' ? "; " : "",
				 missed->count, missed->count == 1 ? "tick was" : "ticks were", show(missed->first));
	if (after[0] != '\0' && lost > missed->count)
		snprintf(total, sizeof(total), "; %" PRId64 " are lost in all", lost);
	return zkl_status_format("%s%s%s%s", before, record->error, after, total);
}

void
zkl_status_note(ZklRecord *record, const char *text, int64_t now)
{
	zkl_status_set_error(record, text);
	record->error_token = 0;
	record->error_at = now;
}

bool
zkl_status_note_recurring(ZklRecord *record, const char *text, int64_t now)
{
	if (record->error_at > now - NOTE_PERIOD && !zkl_status_is_future(record->error_at, now))
		return false;
	zkl_status_note(record, text, now);
	return true;
}
