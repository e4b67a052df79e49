/*-------------------------------------------------------------------------
 *
 * test_conformance.c
 *	  The conformance test finds what is out of order, and passes what is not.
 *
 * The coordinator is the fake one of test/conformance; test/t/worker/068_conformance.pl runs
 * the same test on ZooKeeper.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdlib.h>

#include "check.h"
#include "conformance/drive.h"
#include "conformance/fake.h"

#define SEEDS	10
#define STEPS	1500

static void
log_nothing(ZklLogLevel level, const char *message, const char *detail, const char *hint)
{
	(void) level;
	(void) message;
	(void) detail;
	(void) hint;
}

__attribute__((noreturn))
static void
fail(const char *message)
{
	fprintf(stderr, "%s\n", message);
	abort();
}

static void
fault(ZklCoordinator *fake, uint64_t random)
{
	int			slot = (int) (random / 8 % DRIVE_SLOTS);

	switch (random % 8)
	{
		case 0:
			fake_expire(fake);
			break;
		case 1:
			fake_part(fake, "It has to go.");
			break;
		case 2:
			fake_ask_back(fake, slot, true);
			break;
		case 3:
			fake_deaf(fake, random / 8 % 2 == 0);
			break;
		default:
			fake_deaf(fake, false);
			break;
	}
}

static void
calm(ZklCoordinator *fake)
{
	fake_deaf(fake, false);
}

static Drive
drive_with(uint64_t seed)
{
	static const ZklHost host = {log_nothing, fail};
	Drive		result = {.ops = &fake_coordinator, .n = 3, .seed = seed, .steps = STEPS, .patience = ZKL_MS(500),
	.fault = fault, .calm = calm};

	for (int i = 0; i < result.n; i++)
		result.targets[i] = (ZklTarget)
	{
		.host = &host, .session_timeout = ZKL_MS(4000)
	};
	(void) drive(&result);
	return result;
}

int
main(void)
{
	static const struct
	{
		FakeFlaw	flaw;
		const char *name;
		const char *found;
	}			flaws[] = {
		{FAKE_GRANTS_WITHOUT_SESSION, "granted_without_a_session", "without a session"},
		{FAKE_QUEUED_AFTER_GONE, "queued_after_gone", "QUEUED for slot"},
		{FAKE_LOST_AFTER_ENDED, "lost_after_ended", "granted by a session that has ended"},
		{FAKE_ACKNOWLEDGED_BEFORE_LOST, "acknowledged_before_lost", "ACKNOWLEDGED before LOST"},
		{FAKE_GRANTED_AFTER_LET_GO, "granted_after_let_go", "which is let go"},
		{FAKE_ANSWERS_TWICE, "answered_twice", "has its answer"},
		{FAKE_LOSES_A_QUESTION, "a_question_without_an_answer", "is not answered"},
		{FAKE_WAITS_FOR_ITSELF, "a_contender_that_waits_for_itself", "waits for somebody"},
		{FAKE_WRITES_OVER_ANY_NOTE, "a_note_written_over", "two write over"},
		{FAKE_READS_OLD_NOTES, "a_note_read_as_it_was", "as it was before"},
		{FAKE_MIXES_SESSIONS_UP, "a_note_of_another_session", "another one has written"}
	};
	uint64_t	seen[ZKL_EVENT_CANNOT_GO_ON + 1] = {0};
	uint64_t	written = 0;
	uint64_t	changed = 0;
	uint64_t	blockers = 0;
	int			failures = 0;
	Drive		result;

	for (uint64_t seed = 1; seed <= SEEDS; seed++)
	{
		result = drive_with(seed);
		if (result.wrong[0] != '\0')
		{
			failures++;
			printf("# %s\n", result.wrong);
		}
		for (int i = 0; i <= ZKL_EVENT_CANNOT_GO_ON; i++)
			seen[i] += result.events[i];
		written += result.notes_written;
		changed += result.notes_changed;
		blockers += result.blockers;
	}
	CHECK_INT(failures, 0, "a coordinator in order passes");
	for (int i = 0; i < ZKL_EVENT_CANNOT_GO_ON; i++)
		if (i != ZKL_EVENT_REFUSED && i != ZKL_EVENT_CHARGED && i != ZKL_EVENT_TROUBLE && i != ZKL_EVENT_WRITES_LOST)
			CHECK(seen[i] > 0, "event %d came: %llu times", i, (unsigned long long) seen[i]);

	CHECK(written > 0 && changed > 0, "notes were written: %llu, and found changed: %llu",
		  (unsigned long long) written, (unsigned long long) changed);

	CHECK(blockers > 0, "contenders waited for others: %llu", (unsigned long long) blockers);

	for (size_t i = 0; i < sizeof(flaws) / sizeof(flaws[0]); i++)
	{
		fake_flaw = flaws[i].flaw;
		result.wrong[0] = '\0';
		for (uint64_t seed = 1; seed <= SEEDS && result.wrong[0] == '\0'; seed++)
			result = drive_with(seed);
		if (!CHECK(strstr(result.wrong, flaws[i].found) != NULL, "found: %s", flaws[i].name))
			printf("# \"%s\"\n", result.wrong);
	}
	return check_done();
}
