/*-------------------------------------------------------------------------
 *
 * cron.c
 *	  Parse the text of a schedule: five cron fields, a macro, or an interval.
 *
 * The grammar of a field is:
 *
 *	field = item { "," item }
 *	item  = value | ( "*" | value "-" value ) [ "/" step ]
 *
 * The day can also be "$", and the weekday value "#" n. No function here depends on the locale.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/cron.h"

#include <string.h>

#define SECOND		INT64_C(1000000)
#define SPACES		" \t\r\n"
#define SUNDAY		7

/* A number saturates here, which is above every limit. */
#define TOO_LARGE	INT64_C(1000000000)

#define lengthof(array)	(sizeof(array) / sizeof((array)[0]))

typedef struct Field
{
	const char *name;
	int			low;
	int			high;
	const char *names;			/* three letters for each value from "low" on */
	const char *values_reason;
	const char *step_reason;
} Field;

static const Field fields[ZKL_CRON_FIELDS] = {
	{"minute", 0, 59, "", "A value must be a number from 0 to 59.",
	"A step must be a number from 1 to 59. For a longer period, write an interval such as \"90 minutes\"."},
	{"hour", 0, 23, "", "A value must be a number from 0 to 23.",
	"A step must be a number from 1 to 23. For a longer period, write an interval such as \"36 hours\"."},
	{"day of month", 1, 31, "", "A value must be a number from 1 to 31. An \"L\" or \"$\" alone means the last day.",
	"A step must be a number from 1 to 31."},
	{"month", 1, 12, "janfebmaraprmayjunjulaugsepoctnovdec",
	"A value must be a number from 1 to 12, or a name such as \"jan\".", "A step must be a number from 1 to 12."},
	{"day of week", 0, SUNDAY, "sunmontuewedthufrisat",
	"A value must be a number from 0 to 7, or a name such as \"mon\".", "A step must be a number from 1 to 7."}
};

static bool
take(const char **at, char c)
{
	if (**at != c)
		return false;
	(*at)++;
	return true;
}

/* Takes "len" letters in either case. "word" is in lower case. */
static bool
take_word(const char **at, const char *word, size_t len)
{
	for (size_t i = 0; i < len; i++)
		if ((*at)[i] != word[i] && (*at)[i] != word[i] - 'a' + 'A')
			return false;
	*at += len;
	return true;
}

/* Returns -1 if no digit follows. */
static int64_t
take_number(const char **at)
{
	int64_t		number = -1;

	for (; **at >= '0' && **at <= '9'; (*at)++)
	{
		number = (number < 0 ? 0 : number * 10) + (**at - '0');
		if (number > TOO_LARGE)
			number = TOO_LARGE;
	}
	return number;
}

/* Returns -1 if no value of the field follows. */
static int
take_value(const char **at, const Field *field)
{
	int64_t		number;

	for (size_t i = 0; field->names[3 * i] != '\0'; i++)
		if (take_word(at, field->names + 3 * i, 3))
			return field->low + (int) i;
	number = take_number(at);
	return number >= field->low && number <= field->high ? (int) number : -1;
}

static bool
at_end_of_word(const char *at)
{
	return *at == ' ' || *at == '\0';
}

/* Adds the values of one item. Returns NULL, or the reason why it is invalid. */
static const char *
take_item(const char **at, const Field *field, uint64_t *values)
{
	int			from = field->low;
	int			to = field->high;
	bool		is_range = take(at, '*');
	int64_t		step = 1;

	if (!is_range)
	{
		from = to = take_value(at, field);
		is_range = take(at, '-');
		if (is_range)
			to = take_value(at, field);
		if (from < 0 || to < 0)
			return field->values_reason;
		if (field == &fields[ZKL_CRON_WEEKDAY] && to == 0 && from > 0)
			to = SUNDAY;
		if (to < from)
			return "A range must not wrap around. Write it as two ranges.";
	}
	if (take(at, '/'))
	{
		if (!is_range)
			return "A step can only follow \"*\" or a range.";
		step = take_number(at);
		if (step < 1 || step > field->high)
			return field->step_reason;
	}
	for (int64_t value = from; value <= to; value += step)
		*values |= UINT64_C(1) << value;
	return NULL;
}

/* Takes a weekday such as "mon#1". */
static const char *
take_nth_weekday(const char **at, bool every_day, ZklCron *cron)
{
	int			weekday = take_value(at, &fields[ZKL_CRON_WEEKDAY]);
	int64_t		nth = take(at, '#') ? take_number(at) : -1;

	if (weekday < 0 || nth < 1 || nth > 5 || !at_end_of_word(*at) || !every_day)
		return "A \"#\" needs a single weekday before it, a number from 1 to 5 after it, "
			"and \"*\" as the day of month.";
	cron->values[ZKL_CRON_WEEKDAY] = UINT64_C(1) << weekday;
	cron->nth = (int) nth;
	return NULL;
}

static const char *
take_list(const char **at, const Field *field, uint64_t *values)
{
	do
	{
		const char *reason = take_item(at, field, values);

		if (reason != NULL)
			return reason;
	} while (take(at, ','));
	return at_end_of_word(*at) ? NULL : field->values_reason;
}

/* The text has five words with single spaces between them. */
static bool
parse_cron(const char *at, ZklCron *cron, ZklPatternFault *fault)
{
	const char *words[ZKL_CRON_FIELDS];
	uint64_t   *weekdays = &cron->values[ZKL_CRON_WEEKDAY];

	for (int i = 0; i < ZKL_CRON_FIELDS; i++)
	{
		words[i] = at;
		if (i == ZKL_CRON_DAY && strncmp(at, "$ ", 2) == 0)
			cron->last_day = take(&at, '$');
		else if (i == ZKL_CRON_WEEKDAY && strchr(at, '#') != NULL)
			fault->reason = take_nth_weekday(&at, strncmp(words[ZKL_CRON_DAY], "* ", 2) == 0, cron);
		else
			fault->reason = take_list(&at, &fields[i], &cron->values[i]);
		if (fault->reason != NULL)
		{
			fault->field = fields[i].name;
			return false;
		}
		(void) take(&at, ' ');
	}
	*weekdays = (*weekdays | *weekdays >> SUNDAY) & ~(UINT64_C(1) << SUNDAY);
	cron->both_days = words[ZKL_CRON_DAY][0] == '*' || words[ZKL_CRON_WEEKDAY][0] == '*';
	cron->fixed_time = words[ZKL_CRON_MINUTE][0] != '*' && words[ZKL_CRON_HOUR][0] != '*';
	return true;
}

/* Returns the five fields that a macro stands for, or NULL. */
static const char *
expand_macro(const char *text)
{
	static const char *const macros[][2] = {
		{"yearly", "0 0 1 1 *"}, {"annually", "0 0 1 1 *"}, {"monthly", "0 0 1 * *"}, {"weekly", "0 0 * * 0"},
		{"daily", "0 0 * * *"}, {"midnight", "0 0 * * *"}, {"hourly", "0 * * * *"}
	};

	for (size_t i = 0; i < lengthof(macros); i++)
	{
		const char *at = text + 1;

		if (take_word(&at, macros[i][0], strlen(macros[i][0])) && *at == '\0')
			return macros[i][1];
	}
	return NULL;
}

static bool
parse_interval(const char *text, ZklPeriod *every)
{
	static const struct
	{
		const char *name;
		ZklPeriod	length;
	}			units[] = {
		{"second", {0, 0, SECOND}}, {"minute", {0, 0, 60 * SECOND}}, {"hour", {0, 0, 3600 * SECOND}},
		{"day", {0, 1, 0}}, {"week", {0, 7, 0}}, {"month", {1, 0, 0}}
	};
	int64_t		count = take_number(&text);

	if (count < 1 || count == TOO_LARGE || !take(&text, ' '))
		return false;
	for (size_t i = 0; i < lengthof(units); i++)
	{
		if (!take_word(&text, units[i].name, strlen(units[i].name)))
			continue;
		(void) take_word(&text, "s", 1);
		if (*text != '\0' || count * units[i].length.days > INT32_MAX)
			return false;
		every->months = (int32_t) (count * units[i].length.months);
		every->days = (int32_t) (count * units[i].length.days);
		every->elapsed = count * units[i].length.elapsed;
		return true;
	}
	return false;
}

void
zkl_pattern_normalize(const char *text, char normal[ZKL_SCHEDULE_MAX + 1])
{
	size_t		len = 0;

	for (text += strspn(text, SPACES); *text != '\0'; text += strspn(text, SPACES))
	{
		size_t		word = strcspn(text, SPACES);

		if (len > 0)
			normal[len++] = ' ';
		memcpy(normal + len, text, word);
		len += word;
		text += word;
	}
	normal[len] = '\0';
}

bool
zkl_pattern_parse(const char *text, ZklPattern *pattern, ZklPatternFault *fault)
{
	char		normal[ZKL_SCHEDULE_MAX + 1];
	const char *cron = normal;
	int			words = 1;

	memset(pattern, 0, sizeof(*pattern));
	memset(fault, 0, sizeof(*fault));
	if (strlen(text) > ZKL_SCHEDULE_MAX)
	{
		fault->reason = "A schedule can have at most 128 bytes.";
		return false;
	}
	zkl_pattern_normalize(text, normal);
	for (const char *at = normal; *at != '\0'; at++)
		words += *at == ' ';

	if (normal[0] == '@')
	{
		cron = expand_macro(normal);
		if (cron == NULL)
			fault->reason = "The macros are @yearly, @annually, @monthly, @weekly, @daily, @midnight and @hourly.";
	}
	else if (words == 2)
	{
		if (parse_interval(normal, &pattern->every))
			return true;
		fault->reason =
			"An interval must be a positive whole number of seconds, minutes, hours, days, weeks or months, with the unit spelled out.";
	}
	else if (words != ZKL_CRON_FIELDS)
		fault->reason =
			"A schedule must have five fields (minute, hour, day of month, month, day of week), or be a macro or an interval with one unit.";
	pattern->is_cron = true;
	return fault->reason == NULL && parse_cron(cron, &pattern->cron, fault);
}

bool
zkl_pattern_equal(const ZklPattern *a, const ZklPattern *b)
{
	return memcmp(a->cron.values, b->cron.values, sizeof(a->cron.values)) == 0 &&
		a->cron.last_day == b->cron.last_day && a->cron.nth == b->cron.nth &&
		a->cron.both_days == b->cron.both_days && a->cron.fixed_time == b->cron.fixed_time &&
		a->every.months == b->every.months && a->every.days == b->every.days && a->every.elapsed == b->every.elapsed;
}
