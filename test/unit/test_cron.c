/*-------------------------------------------------------------------------
 *
 * test_cron.c
 *	  The parser of schedules.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/cron.h"
#include "check.h"

#define lengthof(array)	(sizeof(array) / sizeof((array)[0]))

static bool
are_equal(const char *a, const char *b)
{
	ZklPattern	of_a;
	ZklPattern	of_b;
	ZklPatternFault fault;

	return zkl_pattern_parse(a, &of_a, &fault) && zkl_pattern_parse(b, &of_b, &fault) &&
		zkl_pattern_equal(&of_a, &of_b);
}

static void
test_spellings(void)
{
	static const char *const same[][2] = {
		{"5-59/15 0 * * *", "5,20,35,50 0 * * *"}, {"\t05  08 * * *\n", "5 8 * * *"},
		{"0 0 * JAN,Mar-may *", "0 0 * 1,3,4,5 *"}, {"0 0 * */5 *", "0 0 * 1,6,11 *"},
		{"0 0 * * sat-sun", "0 0 * * 0,6"}, {"0 0 * * 5-0", "0 0 * * 5-7"}, {"0 0 * * sun-sun", "0 0 * * 7"},
		{"0 0 * * */7", "0 0 * * 0"}, {"0 0 * * mon-sun/2", "0 0 * * 0,1,3,5"}, {"0 0 * * 7#2", "0 0 * * SUN#2"},
		{"@yearly", "0 0 1 1 *"}, {"@annually", "@yearly"}, {"@monthly", "0 0 1 * *"}, {"@weekly", "0 0 * * 0"},
		{"@daily", "0 0 * * *"}, {" @Midnight ", "@daily"}, {"@hourly", "0 * * * *"},
		{"1 hour", "3600 Seconds"}, {"2 weeks", "14 day"}, {"1 month", "01 months"}
	};
	static const char *const different[][2] = {
		{"0 * * * *", "0 0-23 * * *"}, {"0 0 1 * *", "0 0 1 * 0-6"}, {"0 0 $ * *", "0 0 31 * *"},
		{"0 0 * * mon#1", "0 0 * * mon"}, {"1 day", "24 hours"}, {"1 hour", "@hourly"}
	};

	for (size_t i = 0; i < lengthof(same); i++)
		CHECK(are_equal(same[i][0], same[i][1]), "spelling %zu equals its plain form", i);
	for (size_t i = 0; i < lengthof(different); i++)
		CHECK(are_equal(different[i][0], different[i][0]) && are_equal(different[i][1], different[i][1]) &&
			  !are_equal(different[i][0], different[i][1]), "pair %zu differs", i);
}

static void
test_faults(void)
{
	/* The second string is the field that the error names. */
	static const char *const cases[][2] = {
		{"60 * * * *", "minute"}, {"-1 * * * *", "minute"}, {"+1 * * * *", "minute"}, {"5/15 * * * *", "minute"},
		{"*/0 * * * *", "minute"}, {"*/ * * * *", "minute"}, {"*/60 * * * *", "minute"}, {"*/2/2 * * * *", "minute"},
		{"1- * * * *", "minute"}, {"1-2-3 * * * *", "minute"}, {",1 * * * *", "minute"}, {"1,,2 * * * *", "minute"},
		{"** * * * *", "minute"}, {"*-5 * * * *", "minute"}, {"18446744073709551617 * * * *", "minute"},
		{"0 24 * * *", "hour"}, {"0 22-2 * * *", "hour"}, {"0 mon * * *", "hour"}, {"0 1#1 * * *", "hour"},
		{"0 0 0 * *", "day of month"}, {"0 0 L * *", "day of month"}, {"0 0 ? * 1", "day of month"},
		{"0 0 $,1 * *", "day of month"}, {"0 0 1,$ * *", "day of month"}, {"0 0 1-$ * *", "day of month"},
		{"0 0 * 0 *", "month"}, {"0 0 * january *", "month"}, {"0 0 * ja *", "month"}, {"0 0 * nov-feb *", "month"},
		{"0 0 * * 8", "day of week"}, {"0 0 * * */8", "day of week"}, {"0 0 * * fri-mon", "day of week"},
		{"0 0 * * 7-1", "day of week"}, {"0 0 * * mon#6", "day of week"}, {"0 0 * * mon#", "day of week"},
		{"0 0 * * 1-2#1", "day of week"}, {"0 0 */1 * mon#1", "day of week"}, {"0 0 $ * mon#1", "day of week"},
		{"0 0 * * \xc3\xa4", "day of week"},
		{"", ""}, {" ", ""}, {"* * * *", ""}, {"* * * * * *", ""}, {"@", ""}, {"@daily 1", ""}, {"@reboot", ""},
		{"0 days", ""}, {"-1 day", ""}, {"1 year", ""}, {"1 dayss", ""}, {"1day", ""}, {"999999999 weeks", ""},
		{"99999999999999999999 hours", ""}
	};
	char		longest[ZKL_SCHEDULE_MAX + 2];
	ZklPattern	pattern;
	ZklPatternFault fault;

	for (size_t i = 0; i < lengthof(cases); i++)
		CHECK(!zkl_pattern_parse(cases[i][0], &pattern, &fault) && fault.reason != NULL &&
			  strcmp(fault.field != NULL ? fault.field : "", cases[i][1]) == 0, "fault %zu is found in its field", i);

	snprintf(longest, sizeof(longest), "%0*d * * * *", ZKL_SCHEDULE_MAX - 8, 1);
	CHECK(are_equal(longest, "1 * * * *"), "128 bytes are accepted");
	snprintf(longest, sizeof(longest), "%0*d * * * *", ZKL_SCHEDULE_MAX - 7, 1);
	CHECK(!zkl_pattern_parse(longest, &pattern, &fault), "129 are not");
}

/* Is the hint's first quoted text a schedule, or the weekday of one? */
static bool
has_valid_example(const char *hint)
{
	const char *quoted = strchr(hint, '\'') + 1;
	char		example[ZKL_SCHEDULE_MAX + 1];
	char		stored[ZKL_SCHEDULE_MAX + 1];
	ZklPattern	pattern;
	ZklPatternFault fault;

	snprintf(example, sizeof(example), "%s%.*s", strstr(hint, "range") != NULL ? "0 2 * * " : "",
			 (int) strcspn(quoted, "'"), quoted);
	return zkl_spelling_parse(example, stored, &pattern, &fault);
}

static void
test_translations(void)
{
	static const char *const cases[][2] = {
		{"0 2 ? * MON-FRI", "0 2 * * MON-FRI"}, {"0 2 1 * ?", "0 2 1 * *"}, {"0 2 ? * Monday#2", "0 2 * * Mon#2"},
		{"0/15 1/4 2/10 February/3 *", "0-59/15 1-23/4 2-31/10 Feb-12/3 *"},
		{"1,5/20,40-50/5 * * * *", "1,5-59/20,40-50/5 * * * *"},
		{"0 2 L * ?", "0 2 $ * *"}, {"0 2 l * *", "0 2 $ * *"},
		{"0 2 * may,JUNE-august saturday-Sunday", "0 2 * may,JUN-aug sat-Sun"},
		{"*/60 */24 * * *", "0 0 * * *"}, {"5/60 3/24 * * *", "5 3 * * *"}, {" 05  8-18/2 $ * 1 ", "05 8-18/2 $ * 1"},
		{"@Daily", "@Daily"}, {"5  minutes", "5 minutes"}
	};

	/* The second string is a part of the reason. */
	static const char *const refused[][2] = {
		{"0 0 2 * * *", "seconds"}, {"0 0 2 ? * MON 2030", "years"}, {"0 0 2 L * ?", "seconds"},
		{"cron(0 2 * * ? *)", "year"},
		{"0 2 * * * root", "crontab"}, {"0 2 * * * /usr/bin/backup --to a:b c d e", "crontab"},
		{"@daily backup", "crontab"},
		{"CRON_TZ=Europe/Berlin 0 2 * * *", "time zone"}, {"TZ=UTC @daily", "time zone"},
		{"0 2 * * * Europe/Berlin", "time zone"},
		{"@reboot", "start"}, {"@every 1h30m", "interval"}, {"every 5 minutes", "interval"},
		{"rate(5 minutes)", "interval"},
		{"1h", "a space"}, {"15min", "a space"}, {"1hour", "a space"}, {"1h 30m", "a space"}, {"PT1H", "a space"},
		{"15 min", "spelled out"},
		{"Mon..Fri *-*-* 02:00:00", "systemd"}, {"*:0/15", "systemd"}, {"OnCalendar=daily", "systemd"},
		{"quarterly", "systemd"},
		{"Daily", "@"}, {"0 2 ? * 2", "Quartz"}, {"0 2 ? * mon,6#3", "Quartz"}, {"0 2 * * 1/2", "Sunday"},
		{"0 2 * * mon/2", "Sunday"},
		{"*/90 * * * *", "90 minutes"}, {"0 */48 * * *", "36 hours"}, {"? 2 * * *", "0 to 59"},
		{"0 2 1,L * *", "alone"},
		{"0 2 * * 5L", "0 to 7"}, {"0 2 * * tues", "0 to 7"}, {"60/5 * * * *", "0 to 59"}, {"0, * * * *", "0 to 59"},
		{"/60 * * * *", ""}
	};
	char		stored[ZKL_SCHEDULE_MAX + 1];
	char		longest[ZKL_SCHEDULE_MAX + 1];
	ZklPattern	pattern;
	ZklPatternFault fault;

	for (size_t i = 0; i < lengthof(cases); i++)
		CHECK(zkl_spelling_parse(cases[i][0], stored, &pattern, &fault) && strcmp(stored, cases[i][1]) == 0,
			  "translation %zu", i);
	for (size_t i = 0; i < lengthof(refused); i++)
		CHECK(!zkl_spelling_parse(refused[i][0], stored, &pattern, &fault) &&
			  strstr(fault.reason, refused[i][1]) != NULL,
			  "refusal %zu names its cause", i);
	for (size_t i = 0; i < lengthof(refused); i++)
	{
		(void) zkl_spelling_parse(refused[i][0], stored, &pattern, &fault);
		if (fault.hint != NULL)
			CHECK(has_valid_example(fault.hint), "the example in the hint of refusal %zu is accepted", i);
	}
	snprintf(longest, sizeof(longest), "%0*d/5 * * * *", ZKL_SCHEDULE_MAX - 10, 1);
	CHECK(!zkl_spelling_parse(longest, stored, &pattern, &fault) && strstr(fault.reason, "128") != NULL,
		  "the stored spelling must fit");
}

int
main(void)
{
	test_spellings();
	test_faults();
	test_translations();
	return check_done();
}
