/*-------------------------------------------------------------------------
 *
 * refusal.c
 *	  Recognize a refused login in libpq's message.
 *
 * The message has one part for each attempt. libpq makes one for each host. If that fails, it can make
 * another with less or more encryption, as the default sslmode does. This program sets no locale, so
 * libpq's own words are English. test/unit/test_run_refusal.c has real messages.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <string.h>

#include "run/refusal.h"

/* Each part begins with this. */
#define ATTEMPT			"connection to server "

/* This ends the address. */
#define AFTER_ADDRESS	" failed: "

/* This follows the severity, which the server translates. The SQLSTATE is next. */
#define BEFORE_SQLSTATE ":  "
#define SQLSTATE_LENGTH 5

/* The SQLSTATEs, or their classes, of failures that can pass without an administrator. */
static const char *const passing_codes[] = {
	"08",						/* connection exception; most errors of
								 * PgBouncer */
	"40",						/* conflict with recovery */
	"53",						/* no free connection, or no memory */
	"55P03",					/* the database is locked */
	"57",						/* the server starts or stops */
	"58000",					/* most errors of PgCat and PgDog */
	"XX",						/* internal error; also those of Pgpool-II */
	NULL
};

/* These texts show a refusal whatever the code is. The first is libpq's, and the others are those of poolers. */
static const char *const refusal_texts[] = {
	"fe_sendauth: no password supplied", "authentication failed", "no such database", "no such user",
	"No pool configured", NULL
};

/* Odyssey sends this with the code of a refused login when its server is unavailable. */
static const char *const outage_texts[] = {"failed to make auth query", NULL};

/* With these texts, a pooler says that its rules do not admit an attempt. That may only lack TLS. */
static const char *const rule_texts[] = {
	"SSL required", "login rejected", "no authentication method", "no pool_hba.conf entry",
	"SSL is required", "TLS connection required", "host based authentication rejected",
	"only TLS connections are allowed", NULL
};

/* One part of the message. */
typedef struct Attempt
{
	const char *start;
	const char *end;
} Attempt;

/* Returns the last part of the message that begins before "end". */
static Attempt
attempt_before(const char *message, const char *end)
{
	Attempt		attempt = {message, end};
	const char *next;

	while ((next = strstr(attempt.start, "\n" ATTEMPT)) != NULL && next + 1 < end)
		attempt.start = next + 1;
	return attempt;
}

/* Returns the end of the first occurrence of a text in the attempt, or NULL. */
static const char *
find_after(Attempt attempt, const char *text)
{
	const char *found = strstr(attempt.start, text);

	return found != NULL && found < attempt.end ? found + strlen(text) : NULL;
}

static bool
has_text(Attempt attempt, const char *const *texts)
{
	while (*texts != NULL && find_after(attempt, *texts) == NULL)
		texts++;
	return *texts != NULL;
}

static bool
have_same_address(Attempt attempt, Attempt other)
{
	const char *end = find_after(attempt, AFTER_ADDRESS);

	return end != NULL && strncmp(attempt.start, other.start, end - attempt.start) == 0;
}

static bool
has_lasting_code(Attempt attempt)
{
	const char *code = find_after(attempt, BEFORE_SQLSTATE);

	if (code == NULL)
		return false;
	if (strspn(code, "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ") != SQLSTATE_LENGTH || code[SQLSTATE_LENGTH] != ':')
		return false;
	for (int i = 0; passing_codes[i] != NULL; i++)
		if (strncmp(code, passing_codes[i], strlen(passing_codes[i])) == 0)
			return false;
	return true;
}

/*
 * Only the last attempt counts, because a host that refuses one can accept the next. But a pooler's rules
 * stop an attempt without TLS whatever has ended the one with TLS, so that earlier one counts instead.
 */
bool
is_refusal(const char *message)
{
	Attempt		attempt = attempt_before(message, message + strlen(message));

	while (attempt.start != message && has_text(attempt, rule_texts))
	{
		Attempt		previous = attempt_before(message, attempt.start);

		if (!have_same_address(attempt, previous))
			break;
		attempt = previous;
	}
	if (has_text(attempt, outage_texts))
		return false;
	return has_lasting_code(attempt) || has_text(attempt, refusal_texts) || has_text(attempt, rule_texts);
}
