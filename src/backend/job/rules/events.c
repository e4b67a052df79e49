/*-------------------------------------------------------------------------
 *
 * events.c
 *	  The stored form of a job's events.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/events.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* What fits into the unknown keys that 1.15 keeps. */
#define FIRST_LENGTH	(ZKL_RECORD_UNKNOWN - strlen(",\"ev\":\"\""))

/* The letters of ZklJobEvent, of a gap's kind, and of ZklGapState. */
static const char kinds[ZKL_JOB_EVENTS + 1] = "bwc";
static const char gap_kinds[] = "mg";
static const char gap_states[ZKL_GAP_STATES + 1] = "lurf";

#define OLDER_GAPS	"o"

enum
{
	NUMBER_TIME,
	NUMBER_FIRST,
	NUMBER_COUNT,
	NUMBER_FAILURES,
	NUMBER_CLAIM,
	NUMBERS
};

typedef struct Word
{
	int64_t		rank;			/* a higher one is more important */
	char		text[80];
} Word;

static uint64_t
stored(int64_t instant)
{
	return (uint64_t) (instant + ZKL_RECORD_EPOCH);
}

/* Numbers that are 0 are left out at the end. */
static Word
word_of_gap(const ZklGap *gap)
{
	Word		word = {.rank = gap->state == ZKL_GAP_REOPENED ? INT64_MAX : gap->found_at};
	int			length = snprintf(word.text, sizeof(word.text),
								  "%c%c.%" PRIx64 ".%" PRIx64 ".%" PRIx64 ".%" PRIx64 ".%" PRIx64,
								  gap_kinds[gap->is_given_up], gap_states[gap->state], stored(gap->found_at),
								  stored(gap->first), zkl_earlier(gap->count, INT32_MAX),
								  zkl_earlier(gap->failures, INT32_MAX), gap->claim);

	while (strcmp(word.text + length - 2, ".0") == 0)
		word.text[length -= 2] = '\0';
	return word;
}

static Word
word_of_older(const ZklGap *older)
{
	Word		word = {.rank = INT64_MIN + 1};

	snprintf(word.text, sizeof(word.text), OLDER_GAPS ".%" PRIx64 ".%" PRIx64 ".%" PRIx64, stored(older->found_at),
			 stored(older->first), zkl_earlier(older->count, INT32_MAX));
	return word;
}

static int
compare_words(const void *a, const void *b)
{
	const Word *first = a;
	const Word *second = b;

	return first->rank != second->rank ? (first->rank > second->rank ? -1 : 1) : strcmp(first->text, second->text);
}

void
zkl_job_events_write(const ZklRecord *record, char first[ZKL_EVENTS_SIZE], char rest[ZKL_EVENTS_SIZE])
{
	Word		words[ZKL_JOB_EVENTS + ZKL_MAX_GAPS + 1];
	size_t		nwords = 0;

	for (int kind = 0; kind < ZKL_JOB_EVENTS; kind++)
	{
		if (record->events[kind] == ZKL_CALENDAR_NONE)
			continue;

		/* A failed call is reported only for minutes. */
		words[nwords].rank = kind == ZKL_JOB_CALL_FAILED ? INT64_MIN : record->events[kind];
		snprintf(words[nwords++].text, sizeof(words[0].text), "%c.%" PRIx64, kinds[kind], stored(record->events[kind]));
	}
	for (int i = 0; i < record->gaps.n; i++)
	{
		if (record->gaps.list[i].passed_by == 0)
			words[nwords++] = word_of_gap(&record->gaps.list[i]);
	}
	if (record->gaps.older.count > 0)
		words[nwords++] = word_of_older(&record->gaps.older);
	qsort(words, nwords, sizeof(Word), compare_words);
	first[0] = rest[0] = '\0';
	for (size_t i = 0; i < nwords; i++)
	{
		char	   *text = strlen(first) + 1 + strlen(words[i].text) <= FIRST_LENGTH ? first : rest;
		size_t		length = strlen(text);

		snprintf(text + length, ZKL_EVENTS_SIZE - length, "%s%s", length > 0 ? " " : "", words[i].text);
	}
}

/* Returns the position of a letter, or -1. */
static int
find_letter(const char *letters, char letter)
{
	const char *found = letter != '\0' ? strchr(letters, letter) : NULL;

	return found != NULL ? (int) (found - letters) : -1;
}

static bool
take_instant(int64_t number, int64_t *instant)
{
	if (number < ZKL_RECORD_MIN_INSTANT + ZKL_RECORD_EPOCH || number > ZKL_RECORD_MAX_INSTANT + ZKL_RECORD_EPOCH)
		return false;
	*instant = number - ZKL_RECORD_EPOCH;
	return true;
}

static void
read_gap(ZklGaps *gaps, const char *letters, const int64_t numbers[NUMBERS])
{
	int			kind = find_letter(gap_kinds, letters[0]);
	int			state = kind >= 0 ? find_letter(gap_states, letters[1]) : -1;
	ZklGap		gap = {.count = numbers[NUMBER_COUNT], .is_given_up = kind == 1,
	.failures = numbers[NUMBER_FAILURES], .claim = numbers[NUMBER_CLAIM]};

	if (!take_instant(numbers[NUMBER_TIME], &gap.found_at) || !take_instant(numbers[NUMBER_FIRST], &gap.first) ||
		gap.count < 1 || gap.count > INT32_MAX || gap.failures < 0 || gap.failures > INT32_MAX || gap.claim < 0)
		return;
	if (strcmp(letters, OLDER_GAPS) == 0)
		zkl_gaps_add_older(gaps, &gap);
	if (state < 0 || letters[2] != '\0')
		return;
	gap.state = (ZklGapState) state;
	if (gap.state != ZKL_GAP_REOPENED || (gap.count == 1 && zkl_gaps_reopened(gaps) < 0))
		zkl_gaps_add(gaps, &gap);
}

/* Further numbers belong to later releases. */
static void
read_word(ZklRecord *record, char *word)
{
	const char *letters = strsep(&word, ".");
	int			kind = strlen(letters) == 1 ? find_letter(kinds, letters[0]) : -1;
	int64_t		numbers[NUMBERS] = {0};

	if (word == NULL || word[strspn(word, "0123456789abcdef.")] != '\0')
		return;
	for (int i = 0; i < NUMBERS && word != NULL; i++)
		numbers[i] = (int64_t) strtoull(strsep(&word, "."), NULL, 16);
	if (kind >= 0)
		(void) take_instant(numbers[NUMBER_TIME], &record->events[kind]);
	else
		read_gap(&record->gaps, letters, numbers);
}

void
zkl_job_events_read(ZklRecord *record, char *text)
{
	while (text != NULL)
		read_word(record, strsep(&text, " "));
}
