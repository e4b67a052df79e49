/*-------------------------------------------------------------------------
 *
 * ticks.c
 *	  What is known of a job's ticks, and which of them may be claimed.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "common/ticks.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

typedef struct Reader
{
	const char *at;
	const char *end;
} Reader;

ZklTickState
zkl_ticks_look(const ZklTicks *ticks, int64_t tick, bool retry)
{
	if (ticks->has_over && tick <= ticks->over)
		return ZKL_TICK_OVER;
	if (!ticks->has_unfinished)
		return ZKL_TICK_FREE;
	if (tick != ticks->unfinished)
		return ZKL_TICK_BEHIND;
	return retry ? ZKL_TICK_FREE : ZKL_TICK_BEGUN;
}

void
zkl_ticks_claim(ZklTicks *ticks, int64_t tick, bool retry, int64_t token, const char *claim)
{
	ticks->has_unfinished = retry;
	ticks->unfinished = retry ? tick : 0;
	if (!retry)
	{
		ticks->has_over = true;
		ticks->over = tick;
	}
	ticks->token = token;
	snprintf(ticks->claim, sizeof(ticks->claim), "%s", claim);
}

bool
zkl_ticks_is_claimed_with(const ZklTicks *ticks, int64_t tick, int64_t token)
{
	return ticks->has_unfinished && ticks->unfinished == tick && ticks->token == token;
}

void
zkl_ticks_finish(ZklTicks *ticks)
{
	ticks->has_over = true;
	ticks->over = ticks->unfinished;
	ticks->has_unfinished = false;
	ticks->unfinished = 0;
}

/* ------------------------------------------------------------------------
 * As text
 * ------------------------------------------------------------------------
 */

/* What is longest of it: three numbers of 20 characters, a uuid, and server, pid and user, in
 * which each byte can need two. */
_Static_assert(sizeof("{\"over\":,\"unfinished\":,\"token\":,\"claim\":\"\",\"by\":}") + 3 * 20 + ZKL_UUID_SIZE +
			   sizeof("{\"server\":\"\",\"pid\":,\"user\":\"\"}") + 20 +
			   2 * (sizeof(((ZklNodeData *) 0)->server) + sizeof(((ZklNodeData *) 0)->user)) <= ZKL_TICKS_SIZE,
			   "the longest text must fit");

static void
format_tick(char buf[24], bool has_tick, int64_t tick)
{
	if (has_tick)
		snprintf(buf, 24, "%" PRId64, tick);
	else
		strcpy(buf, "null");
}

size_t
zkl_ticks_write(const ZklTicks *ticks, char buf[ZKL_TICKS_SIZE])
{
	ZklNodeData by = {.pid = ticks->by.pid};
	char		who[ZKL_NODEDATA_SIZE];
	char		over[24];
	char		unfinished[24];

	memcpy(by.server, ticks->by.server, sizeof(by.server));
	memcpy(by.user, ticks->by.user, sizeof(by.user));
	(void) zkl_nodedata_write(&by, who);
	format_tick(over, ticks->has_over, ticks->over);
	format_tick(unfinished, ticks->has_unfinished, ticks->unfinished);
	return (size_t) snprintf(buf, ZKL_TICKS_SIZE,
							 "{\"over\":%s,\"unfinished\":%s,\"token\":%" PRId64 ",\"claim\":\"%s\",\"by\":%s}",
							 over, unfinished, ticks->token, ticks->claim, who);
}

static bool
take(Reader *r, const char *text)
{
	size_t		len = strlen(text);

	if ((size_t) (r->end - r->at) < len || memcmp(r->at, text, len) != 0)
		return false;
	r->at += len;
	return true;
}

/* A number as we write it, within ZKL_TICK_MAX. */
static bool
take_number(Reader *r, int64_t *number)
{
	bool		negative = take(r, "-");
	const char *begin = r->at;

	*number = 0;
	while (r->at < r->end && *r->at >= '0' && *r->at <= '9')
	{
		/* ten times that would not fit */
		if (*number > ZKL_TICK_MAX / 10)
			return false;
		*number = *number * 10 + (*r->at++ - '0');
	}
	if (*number > ZKL_TICK_MAX)
		return false;
	if (negative)
		*number = -*number;
	return r->at > begin;
}

static bool
take_tick(Reader *r, bool *has_tick, int64_t *tick)
{
	*tick = 0;
	*has_tick = !take(r, "null");
	return !*has_tick || take_number(r, tick);
}

static bool
take_claim(Reader *r, char claim[ZKL_UUID_SIZE])
{
	size_t		len = 0;

	while (r->at + len < r->end && strchr("0123456789abcdef-", r->at[len]) != NULL && r->at[len] != '\0')
		len++;
	if (len >= ZKL_UUID_SIZE)
		return false;
	memcpy(claim, r->at, len);
	claim[len] = '\0';
	r->at += len;
	return true;
}

/* The keys that a record must have, each once. */
enum
{
	KEY_OVER,
	KEY_UNFINISHED,
	KEY_TOKEN,
	KEY_CLAIM,
	KEY_BY,
	KEYS
};

/* Store a known key's value in the array "arg", where "at" is NULL until the key is seen. */
static bool
note_value(const char *key, const char *value, size_t len, void *arg)
{
	static const char *const keys[KEYS] = {"over", "unfinished", "token", "claim", "by"};
	Reader	   *values = arg;

	for (int i = 0; i < KEYS; i++)
	{
		if (strcmp(key, keys[i]) != 0)
			continue;
		if (values[i].at != NULL)
			return false;
		values[i].at = value;
		values[i].end = value + len;
	}
	return true;
}

bool
zkl_ticks_read(const char *bytes, size_t len, ZklTicks *ticks)
{
	Reader		values[KEYS] = {{NULL, NULL}};
	Reader	   *claim = &values[KEY_CLAIM];
	Reader	   *by = &values[KEY_BY];

	memset(ticks, 0, sizeof(*ticks));
	if (len == 0 || !zkl_json_members(bytes, len, note_value, values))
		return false;
	for (int i = 0; i < KEYS; i++)
		if (values[i].at == NULL)
			return false;
	if (!take_tick(&values[KEY_OVER], &ticks->has_over, &ticks->over) ||
		!take_tick(&values[KEY_UNFINISHED], &ticks->has_unfinished, &ticks->unfinished) ||
		!take_number(&values[KEY_TOKEN], &ticks->token) ||
		!take(claim, "\"") || !take_claim(claim, ticks->claim) || !take(claim, "\""))
		return false;
	/* a number with a fraction or an exponent was read only in part */
	for (int i = 0; i < KEY_BY; i++)
		if (values[i].at != values[i].end)
			return false;
	return zkl_nodedata_read(by->at, (size_t) (by->end - by->at), &ticks->by);
}
