/*-------------------------------------------------------------------------
 *
 * cron.h
 *	  Parse the text of a schedule: five cron fields, a macro, or an interval.
 *
 * cron.c has the grammar of stored schedules. Released versions take a record with any other for damaged, so
 * spelling.c translates the spellings of other schedulers. calendar.h computes the ticks.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_CRON_H
#define ZKL_CRON_H

#include <stddef.h>
#include <stdint.h>

/* The longest schedule in bytes, without the terminator. */
#define ZKL_SCHEDULE_MAX	128

typedef enum ZklCronField
{
	ZKL_CRON_MINUTE,
	ZKL_CRON_HOUR,
	ZKL_CRON_DAY,
	ZKL_CRON_MONTH,
	ZKL_CRON_WEEKDAY,			/* Sunday is 0 */
	ZKL_CRON_FIELDS
} ZklCronField;

typedef struct ZklCron
{
	uint64_t	values[ZKL_CRON_FIELDS];	/* bit n is set if n matches */
	bool		last_day;		/* the day is "$" */
	int			nth;			/* the n of "mon#n"; 0 = every week */
	bool		both_days;		/* day and weekday must both match */
	bool		fixed_time;		/* neither minute nor hour begins with "*" */
} ZklCron;

/* Exactly one field is positive, and the others are zero. */
typedef struct ZklPeriod
{
	int32_t		months;			/* on the wall clock */
	int32_t		days;			/* on the wall clock */
	int64_t		elapsed;		/* microseconds, at least one second */
} ZklPeriod;

/* The member that is not in use is all zeroes. */
typedef struct ZklPattern
{
	bool		is_cron;
	ZklCron		cron;
	ZklPeriod	every;
} ZklPattern;

/* All strings are constants. */
typedef struct ZklPatternFault
{
	const char *field;			/* NULL if the text as a whole is wrong */
	const char *reason;			/* a sentence */
	const char *hint;			/* the right form, or NULL */
} ZklPatternFault;

/* Parses any string. Returns false, and sets *fault, if it is not a schedule. */
extern bool zkl_pattern_parse(const char *text, ZklPattern *pattern, ZklPatternFault *fault);

/* Copies a valid schedule with single spaces between its words. */
extern void zkl_pattern_normalize(const char *text, char normal[ZKL_SCHEDULE_MAX + 1]);

extern bool zkl_pattern_equal(const ZklPattern *a, const ZklPattern *b);

/*
 * Parses any string, and sets "stored" to the same schedule in the grammar of cron.c. Returns false,
 * and sets *fault, if it is not a schedule, or if its meaning differs between schedulers.
 */
extern bool zkl_spelling_parse(const char *text, char stored[ZKL_SCHEDULE_MAX + 1], ZklPattern *pattern,
							   ZklPatternFault *fault);

#endif							/* ZKL_CRON_H */
