/*-------------------------------------------------------------------------
 *
 * spelling.c
 *	  Read a schedule as other schedulers spell it.
 *
 * These spellings of five fields are translated:
 *
 *	"?" as the day or weekday		"*"
 *	"L" as the day					"$"
 *	a full name						its first three letters
 *	"5/15"							"5-59/15"; not in the weekday
 *	a step of the whole hour or day	the first value
 *
 * cron.c then checks the result. A text in another syntax gets a refusal that names it. No function
 * here depends on the locale.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/cron.h"

#include <string.h>

#define SPACES		" \t\r\n"
#define DIGITS		"0123456789"
#define LOWER		"abcdefghijklmnopqrstuvwxyz"
#define UPPER		"ABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define MONTHS		"january february march april may june july august september october november december"
#define WEEKDAYS	"sunday monday tuesday wednesday thursday friday saturday"
#define MACROS		"yearly annually monthly weekly daily midnight hourly"

/* One more than the longest cron expression of any scheduler has. */
#define MAX_WORDS	8

/* A part of the text. */
typedef struct Span
{
	const char *at;
	size_t		len;
} Span;

/* The translation. Text beyond the longest schedule is cut after one more byte. */
typedef struct Output
{
	char		text[ZKL_SCHEDULE_MAX + 2];
	size_t		len;
} Output;

/* Compares in either case. "word" is in lower case. */
static bool
begins_with(Span span, const char *word, size_t len)
{
	if (span.len < len)
		return false;
	for (size_t i = 0; i < len; i++)
		if (span.at[i] != word[i] && !(word[i] >= 'a' && word[i] <= 'z' && span.at[i] == word[i] - 'a' + 'A'))
			return false;
	return true;
}

static bool
has_prefix(Span span, const char *prefix)
{
	return begins_with(span, prefix, strlen(prefix));
}

/* Is it one of the words, which have spaces between them? With "cut", only that many letters count. */
static bool
is_among(Span span, const char *words, size_t cut)
{
	for (size_t len; *words != '\0'; words += len + strspn(words + len, " "))
	{
		len = strcspn(words, " ");
		if (span.len == (cut > 0 ? cut : len) && begins_with(span, words, span.len))
			return true;
	}
	return false;
}

static bool
contains(Span span, char c)
{
	return memchr(span.at, c, span.len) != NULL;
}

static Span
first(Span span, size_t len)
{
	span.len = len < span.len ? len : span.len;
	return span;
}

static Span
after(Span span, size_t len)
{
	len = first(span, len).len;
	span.at += len;
	span.len -= len;
	return span;
}

/* Returns the number of words, at most MAX_WORDS. */
static int
split(const char *text, Span words[MAX_WORDS])
{
	int			count = 0;

	for (text += strspn(text, SPACES); *text != '\0' && count < MAX_WORDS; text += strspn(text, SPACES))
	{
		words[count].at = text;
		words[count].len = strcspn(text, SPACES);
		text += words[count++].len;
	}
	return count;
}

/* ------------------------------------------------------------------------
 * Other syntaxes
 * ------------------------------------------------------------------------
 */

/* Could the word be a field in some scheduler? */
static bool
looks_like_field(Span word)
{
	while (word.len > 0)
	{
		Span		letters = first(word, strspn(word.at, LOWER UPPER));

		if (letters.len == 0 ? strchr(DIGITS "*?,/#$-", word.at[0]) == NULL :
			!is_among(letters, "l w lw " MONTHS " " WEEKDAYS, 0) && !is_among(letters, MONTHS " " WEEKDAYS, 3))
			return false;
		word = after(word, letters.len > 0 ? letters.len : 1);
	}
	return true;
}

static bool
looks_like_zone(Span word)
{
	return is_among(word, "utc gmt", 0) ||
		(strchr(UPPER, word.at[0]) != NULL && contains(word, '/') && !looks_like_field(word));
}

static bool
looks_like_calendar_event(const Span *words, int count)
{
	for (int i = 0; i < count && count < ZKL_CRON_FIELDS; i++)
		if (contains(words[i], ':') || has_prefix(words[i], "*-"))
			return true;
	return has_prefix(words[0], "oncalendar=") ||
		(count == 1 && is_among(words[0], "minutely quarterly semiannually", 0));
}

/* Does the word join a number and a unit, as "15min" and "PT1H" do? */
static bool
looks_like_duration(Span word)
{
	return strcspn(word.at, DIGITS) < word.len && strcspn(word.at, LOWER UPPER) < word.len;
}

static bool
refuse(ZklPatternFault *fault, const char *reason, const char *hint)
{
	fault->reason = reason;
	fault->hint = hint;
	return true;
}

/* Returns true, and sets *fault, if the words have a syntax that is known and not accepted. */
static bool
is_other_syntax(const Span *words, int count, ZklPatternFault *fault)
{
	int			expected = words[0].at[0] == '@' ? 1 : ZKL_CRON_FIELDS;
	bool		only_fields = expected > 1 && count < MAX_WORDS;

	for (int i = expected; i < count; i++)
		only_fields = only_fields && looks_like_field(words[i]);

	if (has_prefix(words[0], "cron_tz=") || has_prefix(words[0], "tz=") ||
		(count == expected + 1 && looks_like_zone(words[expected])))
		return refuse(fault, "A schedule cannot contain a time zone.",
					  "Pass it as the argument time_zone, as in '0 2 * * *', 'Europe/Berlin'.");
	if (is_among(words[0], "@reboot", 0))
		return refuse(fault, "A job runs on several servers, so it has no tick at the start of one.",
					  "Write a time, such as '@daily'. To run a job once, call zk_job_add_tick.");
	if (is_among(words[0], "@every every", 0) || has_prefix(words[0], "rate("))
		return refuse(fault, "An interval is written as a number and its unit, with no other word.",
					  "Write it as in '5 minutes'.");
	if (has_prefix(words[0], "cron("))
		return refuse(fault, "A cron expression is written without \"cron()\", and without a field for the year.",
					  "Write five fields, as in '0 2 * * *'.");
	if (count == 1 && is_among(words[0], MACROS, 0))
		return refuse(fault, "A macro begins with \"@\".", "Write it as in '@daily'.");
	if (looks_like_calendar_event(words, count))
		return refuse(fault, "Times of day and the calendar events of systemd are not accepted.",
					  "Write a cron expression, such as '0 2 * * *' for 02:00 each day, or an interval such as '1 hour'.");
	if (count < ZKL_CRON_FIELDS && looks_like_duration(words[0]))
		return refuse(fault, "An interval is written as a whole number, a space, and one unit that is spelled out.",
					  "Write it as in '30 seconds', '15 minutes', '1 hour' or '1 day'.");
	if (count > expected && only_fields)
		return refuse(fault,
					  "A cron expression has five fields. Schedulers disagree on where a field for seconds or years goes.",
					  "Write minute, hour, day of month, month and day of week, as in '0 2 * * *', or an interval such as '30 seconds'.");
	if (count > expected)
		return refuse(fault,
					  "The schedule is followed by other text, like the user or the command in a line of a crontab.",
					  "Write only the schedule, as in '0 2 * * *'. Give the command to zk_job_run_due or zklock-run.");
	return false;
}

/* ------------------------------------------------------------------------
 * Translation
 * ------------------------------------------------------------------------
 */

static void
put(Output *out, const char *text, size_t len)
{
	for (size_t i = 0; i < len && out->len <= ZKL_SCHEDULE_MAX; i++)
		out->text[out->len++] = text[i];
}

/* Copies the text with its full names shortened. */
static void
put_with_short_names(Output *out, Span text, ZklCronField field)
{
	const char *names = field == ZKL_CRON_MONTH ? MONTHS : field == ZKL_CRON_WEEKDAY ? WEEKDAYS : "";

	while (text.len > 0)
	{
		Span		letters = first(text, strspn(text.at, LOWER UPPER));
		size_t		len = letters.len > 0 ? letters.len : 1;

		put(out, text.at, is_among(letters, names, 0) ? 3 : len);
		text = after(text, len);
	}
}

/* Translates one item of a list. Returns false, and sets *fault, if schedulers disagree on it. */
static bool
put_item(Output *out, Span item, ZklCronField field, bool day_is_open, ZklPatternFault *fault)
{
	static const char *const to_last[ZKL_CRON_FIELDS] = {"-59", "-23", "-31", "-12", ""};
	Span		range = first(item, strcspn(item.at, "/#"));
	Span		rest = after(item, range.len);
	bool		is_star = is_among(range, "*", 0);
	bool		needs_end = has_prefix(rest, "/") && !is_star && !contains(range, '-');

	if (field == ZKL_CRON_WEEKDAY && day_is_open && strcspn(range.at, DIGITS) < range.len)
		return !refuse(fault,
					   "With \"?\", the expression may come from Quartz, where 1 is Sunday. In cron, 1 is Monday.",
					   "Write the day of week as a name, as in '0 2 ? * mon'.");
	if (field == ZKL_CRON_WEEKDAY && needs_end)
		return !refuse(fault, "Schedulers disagree on whether a step after one day of week reaches Sunday.",
					   "Write a range, as in 'mon-sat/2'.");

	/* Only the first value matches. */
	if (((field == ZKL_CRON_MINUTE && is_among(rest, "/60", 0)) ||
		 (field == ZKL_CRON_HOUR && is_among(rest, "/24", 0))) &&
		(is_star || needs_end))
	{
		put(out, is_star ? "0" : range.at, is_star ? 1 : range.len);
		return true;
	}
	put_with_short_names(out, range, field);
	if (needs_end)
		put(out, to_last[field], strlen(to_last[field]));
	put(out, rest.at, rest.len);
	return true;
}

static bool
put_field(Output *out, const Span *words, ZklCronField field, ZklPatternFault *fault)
{
	bool		day_is_open = is_among(words[ZKL_CRON_DAY], "?", 0);
	Span		rest = words[field];

	if ((field == ZKL_CRON_DAY || field == ZKL_CRON_WEEKDAY) && is_among(rest, "?", 0))
		put(out, "*", 1);
	else if (field == ZKL_CRON_DAY && is_among(rest, "l", 0))
		put(out, "$", 1);
	else
	{
		while (rest.len > 0)
		{
			Span		item = first(rest, strcspn(rest.at, ","));

			if (!put_item(out, item, field, day_is_open, fault))
			{
				fault->field = "day of week";
				return false;
			}
			put(out, ",", item.len < rest.len);
			rest = after(rest, item.len + 1);
		}
	}
	return true;
}

bool
zkl_spelling_parse(const char *text, char stored[ZKL_SCHEDULE_MAX + 1], ZklPattern *pattern, ZklPatternFault *fault)
{
	Span		words[MAX_WORDS];
	int			count = split(text, words);
	Output		out = {.len = 0};

	memset(fault, 0, sizeof(*fault));
	if (count > 0 && is_other_syntax(words, count, fault))
		return false;
	if (count == ZKL_CRON_FIELDS && strlen(text) <= ZKL_SCHEDULE_MAX)
	{
		for (ZklCronField field = ZKL_CRON_MINUTE; field < ZKL_CRON_FIELDS; field++)
		{
			put(&out, " ", field > ZKL_CRON_MINUTE);
			if (!put_field(&out, words, field, fault))
				return false;
		}
		text = out.text;
	}
	if (!zkl_pattern_parse(text, pattern, fault))
		return false;
	zkl_pattern_normalize(text, stored);
	return true;
}
