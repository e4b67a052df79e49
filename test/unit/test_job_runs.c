/*-------------------------------------------------------------------------
 *
 * test_job_runs.c
 *	  The history of a job, its running count, and the stop of a batch at its deadline.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/deadline.h"
#include "backend/job/rules/runs.h"
#include "backend/job/rules/status.h"
#include "check.h"

/* 2026-01-01, and a token of ZooKeeper, so that the entries have their usual length. */
#define NOW		(9497 * ZKL_CALENDAR_DAY)
#define TOKEN	INT64_C(4294967296)

typedef struct Note
{
	char		data[ZKL_RUNS_SIZE];
	size_t		len;
} Note;

/* Returns the attempt with this number. A lost one has no duration. */
static ZklRun
attempt(int number, int day, ZklRunOutcome outcome, const char *error)
{
	ZklRun		run = {.token = TOKEN + number, .tick = NOW + day * ZKL_CALENDAR_DAY, .rows = 25000};

	run.outcome = outcome;
	run.started_at = run.tick + number;
	run.duration = outcome == ZKL_RUN_LOST ? 0 : 90 * ZKL_CALENDAR_SECOND;
	zkl_run_set_texts(&run, "db1.example.com:5432", error);
	return run;
}

static ZklRuns
entries_of(const char *bytes, size_t len)
{
	ZklRuns		runs = {.n = 0};

	zkl_runs_read(&runs, bytes, len);
	return runs;
}

/* Changes the note as a writer does. */
static void
store(Note *note, ZklRun run)
{
	ZklRuns		runs = entries_of(note->data, note->len);

	zkl_runs_add(&runs, &run);
	note->len = zkl_runs_write(&runs, note->data);
}

/* Returns the numbers and outcomes of the note's attempts. */
static const char *
summary(const Note *note)
{
	static char text[ZKL_RUNS_SIZE];
	ZklRuns		runs = entries_of(note->data, note->len);
	int			len = 0;

	text[0] = '\0';
	for (int i = 0; i < runs.n; i++)
		len += snprintf(text + len, sizeof(text) - len, "%s%d %s", i > 0 ? ", " : "",
						(int) (runs.list[i].token - TOKEN), zkl_run_outcomes[runs.list[i].outcome]);
	return text;
}

static void
test_format(void)
{
	static const char released[] =
		"9\t946684800000001\t946684800000002\t3\tfailed\t4\ta\t22012: \"x\"\n"
		"8\t946684800000001\t946684800000001\t0\tlost\t-1\tb\t\n";
	static const char later[] = "7\t1\t2\t3\tpostponed\t4\ta\t\n6\t1\t2\t3\tdone\t4\ta\t\x1b[0m\xff\tmore\n";
	static const char *const invalid[] = {
		"", "\n", "{}\n", "1\t1\t2\t3\tdone\t4\ta\n", "1\t1\t2\t3\tdone\t4\ta\tcut", "0\t1\t2\t3\tdone\t4\ta\t\n",
		"1\t9000000000000000000\t2\t3\tdone\t4\ta\t\n", "1\t1\t\t3\tdone\t4\ta\t\n", "1\t1\t2\t-3\tdone\t4\ta\t\n",
		"1\t1\t2\t3\trunning\t4\ta\t\n", "1\t1\t2\t3\tdone\t-2\ta\t\n", "1\t1\t2\t3\tdone\t9223372036854775808\ta\t\n"
	};
	char		text[ZKL_RUNS_SIZE] = {0};
	ZklRuns		runs = entries_of(released, strlen(released));
	const ZklRun *run = &runs.list[0];
	Note		note = {.data = "\xff\n\0{", .len = 4};

	CHECK(runs.n == 2 && run->token == 9 && run->tick == 1 && run->started_at == 2 && run->duration == 3 &&
		  run->outcome == ZKL_RUN_FAILED && run->rows == 4 && strcmp(run->caller, "a") == 0 &&
		  strcmp(run->error, "22012: \"x\"") == 0 && run[1].rows == ZKL_NO_ROWS, "the fields of version 1.8 are read");
	(void) zkl_runs_write(&runs, text);
	CHECK_STR(text, released, "they are written in the same form");

	runs = entries_of(later, strlen(later));
	CHECK(runs.n == 1 && run->token == 6, "an unknown outcome hides only its entry, and an extra field nothing");
	CHECK_STR(run->error, " [0m?", "a stored text is cleaned");
	for (size_t i = 0; i < sizeof(invalid) / sizeof(*invalid); i++)
		CHECK(entries_of(invalid[i], strlen(invalid[i])).n == 0, "invalid entry %zu is ignored", i);
	store(&note, attempt(1, 0, ZKL_RUN_FAILED, "a\tb\n2\t1\t2\t3\tdone\t4\ta\t\n"));
	CHECK_STR(summary(&note), "1 failed", "a writer replaces an unreadable note, and an error adds no entry");
}

static void
test_bounds(void)
{
	char		euros[ZKL_RUNS_SIZE] = {0};
	Note		note = {.len = 0};
	ZklRuns		runs;

	for (int i = 1; i <= 100; i++)
		store(&note, attempt(i, i, ZKL_RUN_DONE, ""));
	runs = entries_of(note.data, note.len);
	CHECK(runs.n >= 10 && runs.list[0].token == TOKEN + 100 && runs.list[runs.n - 1].token == TOKEN + 101 - runs.n,
		  "a note has the latest %d successes", runs.n);

	for (size_t i = 0; i + 3 < sizeof(euros); i += 3)
		snprintf(euros + i, 4, "\xe2\x82\xac");
	note.len = 0;
	for (int i = 0; i < 3; i++)
	{
		ZklRun		run = {.token = INT64_MAX - i, .duration = ZKL_DURATION_MAX, .rows = INT64_MAX};

		run.tick = run.started_at = ZKL_CALENDAR_END - i;
		run.outcome = ZKL_RUN_STOPPED;
		zkl_run_set_texts(&run, euros, euros);
		store(&note, run);
	}
	runs = entries_of(note.data, note.len);
	CHECK_INT(runs.n, 2, "two of the longest entries fit");
	CHECK(strlen(runs.list[1].caller) == 63 && strlen(runs.list[1].error) == 198, "texts are cut between characters");
	CHECK_STR(runs.list[1].caller + 57, "\xe2\x82\xac...", "a cut caller ends with the mark");
	CHECK_STR(runs.list[1].error + 192, "\xe2\x82\xac...", "and so does a cut error");

	note.len = 0;
	for (int i = 10; note.len + 32 < sizeof(note.data); i++)
		note.len += (size_t) snprintf(note.data + note.len, 32, "%d\t1\t1\t1\tdone\t1\t\t\n", i);
	CHECK_INT(entries_of(note.data, note.len).n, ZKL_RUNS_PER_NOTE, "a note of tiny entries is read up to the limit");
}

static void
test_mark(void)
{
	static const char *const cases[][2] = {
		{"1234567", "1234567"}, {"12345678", "1234..."}, {"123\xc3\xa4xyz", "123..."},
		{"12\xc3\xa4wxyz", "12\xc3\xa4..."}, {"1\xf0\x9f\x98\x80xyz", "1..."}, {"123456\xc3\xa4", "1234..."},
		{"123456\xc2\x85", "123456 "}, {"1234...", "1234..."}
	};
	char		copy[8];

	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
	{
		zkl_record_copy_text(copy, sizeof(copy), cases[i][0]);
		CHECK(strcmp(copy, cases[i][1]) == 0, "text %zu has the mark only if it is cut", i);
	}
}

static void
test_order(void)
{
	Note		note = {.len = 0};
	ZklRuns		runs;

	for (int i = 1; i <= 30; i++)
		store(&note, attempt(i, 0, i % 2 == 0 ? ZKL_RUN_LOST : ZKL_RUN_FAILED, "22012: division by zero"));
	CHECK_STR(summary(&note), "30 lost, 1 failed", "a tick keeps its first and its latest failure");
	runs = entries_of(note.data, note.len);
	CHECK(zkl_runs_have_failure(&runs, NOW) && !zkl_runs_have_failure(&runs, NOW + ZKL_CALENDAR_DAY),
		  "only that tick has failed");
	store(&note, attempt(31, 1, ZKL_RUN_FAILED, ""));
	CHECK_STR(summary(&note), "31 failed, 30 lost, 1 failed", "the next tick has its own");
	store(&note, attempt(20, 0, ZKL_RUN_FAILED, ""));
	store(&note, attempt(31, 1, ZKL_RUN_FAILED, ""));
	CHECK_STR(summary(&note), "31 failed, 30 lost, 1 failed", "a late or repeated write changes no other entry");
	store(&note, attempt(30, 0, ZKL_RUN_FAILED, ""));
	CHECK_STR(summary(&note), "31 failed, 30 failed, 1 failed", "a report replaces a copy");
	store(&note, attempt(30, 0, ZKL_RUN_LOST, ""));
	CHECK_STR(summary(&note), "31 failed, 30 failed, 1 failed", "a copy does not replace a report");

	note.len = 0;
	for (int i = 1; i <= 3; i++)
		store(&note, attempt(i, 0, ZKL_RUN_DONE, ""));
	CHECK_STR(summary(&note), "3 done, 2 done, 1 done", "a tick that was reset keeps each success");
}

/* The keys were copied into a new coordinator, whose tokens begin again. */
static void
test_lower_tokens(void)
{
	Note		note = {.len = 0};
	ZklRun		run;

	for (int i = 1; i <= 30; i++)
		store(&note, attempt(100 + i, i, ZKL_RUN_DONE, ""));
	store(&note, attempt(1, 31, ZKL_RUN_DONE, ""));
	store(&note, attempt(2, 32, ZKL_RUN_DONE, ""));
	CHECK(strstr(summary(&note), "2 done, 1 done, 130 done, ") == summary(&note), "a full note takes lower tokens");
	store(&note, attempt(130, 33, ZKL_RUN_STOPPED, ""));
	CHECK(strstr(summary(&note), "130 stopped, 2 done, 1 done, 130 done, ") == summary(&note),
		  "and a token that the former coordinator has issued too");

	note.len = 0;
	store(&note, attempt(100, 0, ZKL_RUN_FAILED, ""));
	for (int i = 1; i <= 3; i++)
	{
		run = attempt(i, 0, ZKL_RUN_FAILED, "");
		run.started_at += 600 * ZKL_CALENDAR_SECOND;
		store(&note, run);
	}
	CHECK_STR(summary(&note), "3 failed, 100 failed", "a tick that fails on both keeps its first and latest failure");

	note.len = 0;
	store(&note, attempt(1, 5, ZKL_RUN_DONE, ""));
	run = attempt(2, 5, ZKL_RUN_DONE, "");
	run.started_at -= 30 * ZKL_CALENDAR_SECOND;
	store(&note, run);
	run = attempt(3, 6, ZKL_RUN_DONE, "");
	run.started_at = NOW;
	store(&note, run);
	run = attempt(4, 1, ZKL_RUN_DONE, "");
	run.started_at = NOW + 7 * ZKL_CALENDAR_DAY;
	store(&note, run);
	CHECK_STR(summary(&note), "4 done, 3 done, 2 done, 1 done", "a slow clock or a reset does not change the order");
}

/* Returns the record after a write and a read. */
static ZklRecord
stored(const ZklRecord *record)
{
	char		text[ZKL_RECORD_SIZE];
	ZklRecord	again;

	(void) zkl_record_read(text, zkl_record_write(record, text), &again);
	return again;
}

static void
test_record(void)
{
	static const char scheduled[] = "{\"mode\":\"retry\",\"schedule\":\"@daily\",\"zone\":\"UTC\"}";
	static const char carried[] = "{\"mode\":\"retry\",\"token\":8,\"rows\":\"7:500\"}";
	ZklTurnCall call = {.tick = NOW, .now = NOW + 1, .closes_at = ZKL_CALENDAR_NEVER};
	ZklReport	report = {.ending = ZKL_ENDING_DONE, .token = 8, .duration = 1};
	ZklRecord	record;
	ZklRun		run;

	CHECK(zkl_record_read(carried, strlen(carried), &record) && record.rows == ZKL_NO_ROWS,
		  "a count that an older server has carried into its attempt is ignored");
	CHECK(zkl_run_from_record(&record).token == 0, "an attempt without a tick has no entry");
	(void) zkl_record_read(scheduled, strlen(scheduled), &record);
	CHECK(zkl_run_from_record(&record).token == 0, "nor has a new job");

	zkl_status_start(&record, &call, "a", 7);
	zkl_status_count(&record, 7, 0);
	CHECK_INT(stored(&record).rows, 0, "a count of zero is stored");
	zkl_status_count(&record, 7, 500);
	zkl_status_count(&record, 6, 9);
	record = stored(&record);
	run = zkl_run_from_record(&record);
	CHECK(run.token == 7 && run.outcome == ZKL_RUN_RUNNING && run.rows == 500,
		  "a running attempt has only its own count");
	zkl_status_abandon(&record);
	run = zkl_run_from_record(&record);
	CHECK(run.outcome == ZKL_RUN_LOST && run.rows == 500, "it keeps the count when it is lost");
	zkl_status_correct(&record, NOW, 0, NOW + 2);
	CHECK(zkl_run_from_record(&record).outcome == ZKL_RUN_DONE, "the progress can prove it done");
	run = zkl_run_from_record(&record);
	CHECK(strstr(zkl_run_shown_error(&run), "no report") != NULL, "it then has a remark");
	run.duration = 1;
	CHECK_STR(zkl_run_shown_error(&run), "", "which its report removes");
	record.mode = ZKL_JOB_NO_RETRY;
	CHECK(zkl_run_from_record(&record).outcome == ZKL_RUN_LOST, "but not in mode \"no retry\"");

	zkl_status_start(&record, &call, "b", 8);
	CHECK_INT(stored(&record).rows, ZKL_NO_ROWS, "the next attempt begins without a count");
	zkl_status_report(&record, &report);
	CHECK(zkl_run_from_record(&record).token == 0, "an attempt that has reported writes its own entry");
}

/* Starts an attempt, and lets it fail. Its report is applied twice, as after a lost reply. */
static void
fail_attempt(ZklRecord *record, int64_t token, const char *error, ZklErrorUse use)
{
	ZklTurnCall call = {.tick = NOW, .now = NOW + token, .closes_at = ZKL_CALENDAR_NEVER};
	ZklReport	report = {.ending = ZKL_ENDING_FAILED, .token = token, .duration = 1, .now = NOW + token};

	report.error = error;
	report.error_use = use;
	zkl_status_abandon(record);
	zkl_status_start(record, &call, "a", token);
	for (int i = 0; i < 2; i++)
	{
		zkl_status_report(record, &report);
		(void) zkl_status_enforce_limit(record, NOW + token);
		*record = stored(record);
	}
}

static void
test_cause(void)
{
	static const char scheduled[] = "{\"mode\":\"retry\",\"schedule\":\"@daily\",\"zone\":\"UTC\"}";
	ZklTurnCall call = {.tick = NOW, .now = NOW + 7, .closes_at = ZKL_CALENDAR_NEVER};
	ZklReport	overtaken = {.ending = ZKL_ENDING_FAILED, .token = 7, .duration = 1, .error = "its cause"};
	ZklRecord	record;

	(void) zkl_record_read(scheduled, strlen(scheduled), &record);
	fail_attempt(&record, 1, "cause", ZKL_ERROR_REPLACES);
	fail_attempt(&record, 2, "late", ZKL_ERROR_IS_OMITTED);
	CHECK_STR(record.error, "cause", "a late retry keeps the cause");
	CHECK(record.failures == 2 && record.error_at == NOW + 1, "and its time, but counts as a failure");
	fail_attempt(&record, 3, "slow", ZKL_ERROR_IS_APPENDED);
	fail_attempt(&record, 4, "slow", ZKL_ERROR_IS_APPENDED);
	CHECK_STR(record.error, "cause; then slow", "retries that have worked add their error once");
	fail_attempt(&record, 5, "other", ZKL_ERROR_REPLACES);
	CHECK_STR(record.error, "other", "any other error replaces the cause");

	zkl_status_note(&record, "a note", NOW);
	fail_attempt(&record, 6, "late", ZKL_ERROR_IS_OMITTED);
	CHECK_STR(record.error, "late", "a text that belongs to no attempt is not kept");

	zkl_status_start(&record, &call, "b", 7);
	fail_attempt(&record, 8, "late", ZKL_ERROR_IS_OMITTED);
	zkl_status_report(&record, &overtaken);
	CHECK_STR(record.error, "its cause", "the cause can arrive after the late retry");

	record.max_attempts = 1;
	fail_attempt(&record, 9, "late", ZKL_ERROR_IS_OMITTED);
	CHECK_STR(zkl_status_shown_error(&record, NULL, NOW + 2 * ZKL_GAP_PERIOD),
			  "the tick is given up after 1 failed attempt; its cause", "max_attempts names the cause");
}

/* Starts an attempt, and lets it succeed with a warning. Its report is applied twice. */
static void
succeed_with_warning(ZklRecord *record, int64_t token, int64_t now)
{
	ZklTurnCall call = {.tick = now, .now = now, .closes_at = ZKL_CALENDAR_NEVER};
	ZklReport	report = {.ending = ZKL_ENDING_DONE, .token = token, .duration = 1, .now = now};

	report.tick_is_over = true;
	report.warning = "warning";
	zkl_status_start(record, &call, "a", token);
	zkl_status_report(record, &report);
	zkl_status_report(record, &report);
}

static void
test_warning(void)
{
	static const char scheduled[] = "{\"mode\":\"retry\",\"schedule\":\"@daily\",\"zone\":\"UTC\"}";
	ZklRecord	record;

	(void) zkl_record_read(scheduled, strlen(scheduled), &record);
	fail_attempt(&record, 1, "cause", ZKL_ERROR_REPLACES);
	succeed_with_warning(&record, 2, NOW);
	CHECK_STR(record.error, "warning", "a warning replaces an earlier error");
	CHECK(record.failures == 0 && record.last_tick == NOW, "and its tick is done");

	zkl_status_note_lack(&record, 0, "a lack", NOW);
	record.owner = 0;
	succeed_with_warning(&record, 3, NOW + 3599 * ZKL_CALENDAR_SECOND);
	CHECK_STR(record.error, "a lack", "it does not replace the text about a lacking tick");
	CHECK(record.events[ZKL_JOB_WORK_MISSING] == NOW + 3599 * ZKL_CALENDAR_SECOND, "but is an event of its own");
	succeed_with_warning(&record, 4, NOW + 3600 * ZKL_CALENDAR_SECOND);
	CHECK_STR(record.error, "warning", "but replaces that text after an hour");

	fail_attempt(&record, 5, "cause", ZKL_ERROR_REPLACES);
	record.owner = 7;
	succeed_with_warning(&record, 6, NOW + 6);
	CHECK_STR(record.error, "cause", "a job that stays failing keeps its cause");
}

static void
test_deadline(void)
{
	ZklDeadline deadline = {.at = ZKL_NO_DEADLINE};

	CHECK_INT(zkl_deadline_time_left(&deadline, NOW), INT64_MAX, "no deadline");
	deadline.at = INT64_MIN;
	CHECK_INT(zkl_deadline_time_left(&deadline, NOW), 0, "-infinity has passed");
	deadline.at = NOW;
	CHECK_INT(zkl_deadline_time_left(&deadline, NOW - 5), 5, "the time before a deadline");

	CHECK_INT(zkl_deadline_judge_stop(&deadline, true), ZKL_STOP_NOTHING_DELETED, "a stop without progress fails");
	deadline.has_deleted = true;
	CHECK_INT(zkl_deadline_judge_stop(&deadline, true), ZKL_STOP_CLEAN, "after a deleted row it is clean");
	CHECK_INT(zkl_deadline_judge_stop(&deadline, false), ZKL_STOP_COPY, "but not for a copy");
	deadline.has_deleted = false;
	deadline.in_backlog = true;
	CHECK(zkl_deadline_judge_stop(&deadline, true) == ZKL_STOP_CLEAN &&
		  zkl_deadline_judge_stop(&deadline, false) == ZKL_STOP_CLEAN, "every stop of a missed tick is clean");
	deadline.is_reopened = true;
	CHECK_INT(zkl_deadline_judge_stop(&deadline, true), ZKL_STOP_NOTHING_DELETED, "a reopened tick must do some work");
	CHECK_INT(zkl_deadline_judge_stop(&deadline, false), ZKL_STOP_COPY, "and must finish its copy");
}

int
main(void)
{
	test_format();
	test_bounds();
	test_mark();
	test_order();
	test_lower_tokens();
	test_record();
	test_cause();
	test_warning();
	test_deadline();
	return check_done();
}
