/*-------------------------------------------------------------------------
 *
 * change.c
 *	  What the functions for operators share: one logged change of a job record.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/job/change.h"
#include "backend/lock/ticks.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "common/encoding.h"

/* A log line. Its parts are converted before the write, because an error can follow. */
typedef struct Line
{
	const ZklStore *store;
	const char *job;
	const char *user;
	const char *change;
} Line;

ZklStore *
zkl_change_begin(FunctionCallInfo fcinfo)
{
	ZklStore   *store = palloc(sizeof(ZklStore));
	char		name[ZKL_NAME_MAX + 1];

	zkl_refuse_wrong_process();
	zkl_name_argument(fcinfo, name);
	zkl_store_init(store, name, ZKL_STORE_OPERATOR);
	return store;
}

static void
log_change(const Line *line, bool confirmed)
{
	if (line->store->sent)
		ereport(LOG,
				(errmsg("zklock: job \"%s\": user \"%s\" %s%s", line->job, line->user, line->change,
						confirmed ? "" : ", but the coordinator has not confirmed that"),
				 errhidestmt(true), errhidecontext(true)));
}

static void
log_unconfirmed(int code, Datum line)
{
	log_change((const Line *) DatumGetPointer(line), false);
}

static bool
write_logged(ZklStore *store, bool (*write) (ZklStore *), const char *change)
{
	Line		line = {.store = store, .job = zkl_text_for_message(store->name), .change = change};
	bool		written;

	line.user = zkl_show_bytes(GetUserNameFromId(GetUserId(), false), ZKL_TEXT_MESSAGE);
	PG_ENSURE_ERROR_CLEANUP(log_unconfirmed, PointerGetDatum(&line));
	{
		written = write(store);
	}
	PG_END_ENSURE_ERROR_CLEANUP(log_unconfirmed, PointerGetDatum(&line));
	if (written)
		log_change(&line, true);
	return written;
}

bool
zkl_change_write(ZklStore *store, const char *change)
{
	return write_logged(store, zkl_store_write, change);
}

bool
zkl_change_remove(ZklStore *store, const char *change)
{
	return write_logged(store, zkl_store_remove, change);
}

void
zkl_change_check_attempt(ZklStore *store)
{
	if (store->record.unreported && !zkl_store_attempt_holds_lock(store))
		zkl_status_abandon(&store->record);
}

TimestampTz
zkl_change_refresh(ZklStore *store)
{
	ZklRecord  *record = &store->record;
	TimestampTz last;
	TimestampTz unfinished;

	zkl_change_check_attempt(store);
	zkl_tick_progress_for_operator(store->name, &last, &unfinished);
	if (record->mode != ZKL_JOB_TARGET)
		zkl_status_correct(record, last, 0, GetCurrentTimestamp());
	zkl_status_settle_extra(record);
	return Max(last, unfinished);
}

TimestampTz
zkl_change_position(const ZklRecord *record)
{
	return Max(zkl_status_position(record), record->mode == ZKL_JOB_NO_RETRY ? record->tick : DT_NOBEGIN);
}

void
zkl_change_note(ZklRecord *record, const char *change)
{
	char	   *user = zkl_guess_utf8(GetUserNameFromId(GetUserId(), false));

	zkl_status_note(record, psprintf("user \"%s\" %s", user, change), GetCurrentTimestamp());
}

int64
zkl_change_duration_argument(FunctionCallInfo fcinfo, int argno, const char *name, const char *hint)
{
	int64		length;

	if (PG_ARGISNULL(argno))
		return 0;
	length = zkl_interval_length(PG_GETARG_INTERVAL_P(argno));
	if (length <= 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must be positive", name),
				 errhint("%s", hint)));
	return Min(length, ZKL_DURATION_MAX);
}

char *
zkl_change_describe_duration(int64 length)
{
	return length > 0 ? psprintf("%.3f s", (double) length / USECS_PER_SEC) : pstrdup("none");
}

bool
zkl_change_is_in_calendar(TimestampTz instant)
{
	return instant >= ZKL_CALENDAR_BEGIN && instant < ZKL_CALENDAR_END;
}

Datum
zkl_change_next_tick(FunctionCallInfo fcinfo, const ZklRecord *record, const ZklCalendar *calendar)
{
	TimestampTz tick = zkl_status_next_tick(record, calendar, GetCurrentTimestamp());

	if (tick == ZKL_CALENDAR_NEVER)
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(tick);
}
