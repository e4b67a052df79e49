/*-------------------------------------------------------------------------
 *
 * fuzz_jobs.c
 *	  libFuzzer target: schedules with their calendar, job records, and histories.
 *
 * The input is tried as a job record, and as a note of a history. Its first 10 bytes then choose an instant
 * and a clock change, and the rest is tried as a schedule. A second reader of cron fields checks that the
 * stored spelling has the values of the given one.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "backend/job/rules/cron.h"
#include "backend/job/rules/runs.h"
#include "backend/job/rules/status.h"

#define HEAD	10

#define MUST(condition) \
	do { \
		if (!(condition)) \
		{ \
			fprintf(stderr, "%s:%d: not true: %s\n", __FILE__, __LINE__, #condition); \
			abort(); \
		} \
	} while (0)

typedef struct Zone
{
	int64_t		change;
	int64_t		shift;
} Zone;

extern int	LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size);

static int64_t
offset_at(int64_t instant, void *arg, int64_t *until)
{
	const Zone *zone = arg;

	*until = instant < zone->change ? zone->change : ZKL_CALENDAR_NEVER;
	return instant < zone->change ? 0 : zone->shift;
}

/* Reads a number or a name of any length. */
static long
read_value(char **at, ZklCronField field)
{
	const char *names = field == ZKL_CRON_MONTH ? "---janfebmaraprmayjunjulaugsepoctnovdec" : "sunmontuewedthufrisat";
	long		value = 0;

	if (**at >= '0' && **at <= '9')
		return strtol(*at, at, 10);
	while (strncasecmp(names + 3 * value, *at, 3) != 0)
		MUST(names[3 * ++value] != '\0');
	*at += strcspn(*at, ",-/#");
	return value;
}

/* Returns the values of a field of an accepted expression. */
static uint64_t
read_field(char *at, ZklCronField field)
{
	static const long low[] = {0, 0, 1, 1, 0};
	static const long high[] = {59, 23, 31, 12, 7};
	uint64_t	values = 0;

	do
	{
		bool		all = *at == '*' || *at == '?';
		long		from = all ? low[field] : read_value(&at, field);
		long		to = all || *at == '/' ? high[field] : from;
		long		step = 1;

		at += all;
		if (*at == '-')
		{
			at++;
			to = read_value(&at, field);
		}
		if (*at == '/')
			step = strtol(at + 1, &at, 10);
		for (long value = from; value <= (to < from ? 7 : to); value += step)
			values |= UINT64_C(1) << (field == ZKL_CRON_WEEKDAY ? value % 7 : value);
	} while (*at++ == ',');
	return values;
}

static void
compare_fields(const char *text, const ZklCron *cron)
{
	char		copy[ZKL_SCHEDULE_MAX + 1];
	char	   *rest = NULL;
	bool		any_day = false;

	snprintf(copy, sizeof(copy), "%s", text);
	for (ZklCronField field = ZKL_CRON_MINUTE; field < ZKL_CRON_FIELDS; field++)
	{
		char	   *word = strtok_r(field == ZKL_CRON_MINUTE ? copy : NULL, " \t\r\n", &rest);

		MUST(word != NULL);
		if (field == ZKL_CRON_DAY || field == ZKL_CRON_WEEKDAY)
			any_day |= *word == '*' || *word == '?';
		if (field == ZKL_CRON_DAY && strchr("$Ll", *word) != NULL)
			MUST(cron->last_day);
		else
			MUST(cron->values[field] == read_field(word, field));
	}
	MUST(cron->both_days == any_day);
}

static bool
is_valid_period(ZklPeriod period)
{
	if ((period.months != 0) + (period.days != 0) + (period.elapsed != 0) != 1)
		return false;
	return period.months > 0 || period.days > 0 || period.elapsed >= ZKL_CALENDAR_SECOND;
}

static void
try_schedule(const uint8_t *head, const char *text)
{
	ZklCalendar calendar = {.first_at = ZKL_CALENDAR_BEGIN, .offset_at = offset_at};
	char		normal[ZKL_SCHEDULE_MAX + 1];
	ZklPattern	again;
	ZklPatternFault fault;
	uint64_t	random;
	int64_t		instant;
	int64_t		next;
	Zone		zone;

	if (!zkl_spelling_parse(text, normal, &calendar.pattern, &fault))
	{
		MUST(fault.reason != NULL);
		return;
	}
	MUST(calendar.pattern.is_cron || is_valid_period(calendar.pattern.every));
	if (calendar.pattern.is_cron && normal[0] != '@')
		compare_fields(text, &calendar.pattern.cron);
	MUST(zkl_pattern_parse(normal, &again, &fault) && zkl_pattern_equal(&again, &calendar.pattern));

	memcpy(&random, head, sizeof(random));
	instant = ZKL_CALENDAR_BEGIN + (int64_t) (random % (uint64_t) (ZKL_CALENDAR_END - ZKL_CALENDAR_BEGIN));
	zone.change = instant + (head[8] - 128) * ZKL_CALENDAR_DAY / 96;
	zone.shift = (head[9] % 193 - 96) * ZKL_CALENDAR_DAY / 96;
	calendar.zone = &zone;
	next = zkl_calendar_next(&calendar, instant);
	MUST(next > instant);
	if (next == ZKL_CALENDAR_NEVER)
		return;
	MUST(zkl_calendar_has_tick(&calendar, next) && zkl_calendar_latest(&calendar, next) == next);
	MUST(zkl_calendar_latest(&calendar, next - 1) <= instant);
}

static void
try_record(const char *bytes, size_t size)
{
	ZklTurnCall call = {.closes_at = ZKL_CALENDAR_NEVER};
	char		first[ZKL_RECORD_SIZE];
	char		second[ZKL_RECORD_SIZE];
	ZklRecord	record;

	if (!zkl_record_read(bytes, size, &record))
		return;
	zkl_status_abandon(&record);
	(void) zkl_status_enforce_limit(&record, 0);
	if (!zkl_status_is_delayed(&record, 0, 0) && !zkl_turns_yield(&record.turns, &call))
		zkl_status_start(&record, &call, "a", 1);
	MUST(zkl_record_write(&record, first) < ZKL_RECORD_SIZE);
	MUST(zkl_record_read(first, strlen(first), &record));
	(void) zkl_record_write(&record, second);
	MUST(strcmp(first, second) == 0);
}

/* The input is a note, and also the texts of a new entry. That entry must survive, and a rewrite change nothing. */
static void
try_history(const char *bytes, size_t size)
{
	char	   *text = strndup(bytes, size);
	char		first[ZKL_RUNS_SIZE];
	char		second[ZKL_RUNS_SIZE];
	ZklRun		run = {.token = INT64_MAX, .duration = 1, .outcome = ZKL_RUN_FAILED};
	ZklRuns		runs = {.n = 0};
	bool		has_one_coordinator = true;
	size_t		len;

	MUST(text != NULL);

	/* No stored entry can have a later start. */
	run.started_at = ZKL_CALENDAR_END + 2 * ZKL_CALENDAR_DAY;
	zkl_run_set_texts(&run, text, text);
	free(text);
	zkl_runs_add(&runs, &run);
	zkl_runs_read(&runs, bytes, size);
	for (int i = 1; i < runs.n; i++)
	{
		const ZklRun *newer = &runs.list[i - 1];
		const ZklRun *older = &runs.list[i];

		MUST(older->token > 0 && (older->token <= newer->token || older->started_at < newer->started_at));
		MUST(older->token != newer->token || older->tick != newer->tick);
		has_one_coordinator &= older->token < newer->token && older->started_at <= newer->started_at;
	}
	len = zkl_runs_write(&runs, first);
	runs.n = 0;
	zkl_runs_read(&runs, first, len);
	MUST(runs.n > 0 && strcmp(runs.list[0].caller, run.caller) == 0 && strcmp(runs.list[0].error, run.error) == 0);
	if (runs.n < ZKL_RUNS_PER_NOTE && has_one_coordinator)
		MUST(zkl_runs_write(&runs, second) == len && memcmp(first, second, len) == 0);
}

int
LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size)
{
	char	   *text;

	try_record((const char *) bytes, size);
	try_history((const char *) bytes, size);
	if (size < HEAD)
		return 0;
	text = strndup((const char *) bytes + HEAD, size - HEAD);
	MUST(text != NULL);
	try_schedule(bytes, text);
	free(text);
	return 0;
}
