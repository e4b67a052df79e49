/*-------------------------------------------------------------------------
 *
 * causes.h
 *	  The causes of an outage that the log has named, so that it names each one once.
 *
 * The worker tries the servers in turn, and each attempt fails with a text that differs
 * in addresses, ports and durations. Texts that differ only in numbers are one cause.
 *
 * Pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_CAUSES_H
#define ZKL_CAUSES_H

#include <ctype.h>
#include <stdint.h>

#include "common/clock.h"

/* An outage logs at most this many causes in each period. */
#define ZKL_CAUSES_MAX		12
#define ZKL_CAUSES_PERIOD	ZKL_MS(10 * 60 * 1000)

/* Starts as all zeroes. Set "n" to 0 when the outage is over. */
typedef struct ZklCauses
{
	unsigned	n;
	ZklTime		since;			/* when the first was logged */
	uint32_t	hashes[ZKL_CAUSES_MAX];
} ZklCauses;

/*
 * Returns true if the caller should log this text now, and remembers it. A cause that lasts
 * is new again after ZKL_CAUSES_PERIOD.
 */
static inline bool
zkl_cause_is_new(ZklCauses *causes, const char *text, ZklTime now)
{
	uint32_t	hash = 0;

	for (const char *p = text; *p != '\0'; p++)
	{
		/* a session id is a number, too */
		if (p[0] == '0' && p[1] == 'x')
			for (p++; isxdigit((unsigned char) p[1]);)
				p++;
		else if (!isdigit((unsigned char) *p))
			hash = hash * 31 + (unsigned char) *p;
	}
	if (causes->n == 0 || now - causes->since >= ZKL_CAUSES_PERIOD)
	{
		causes->n = 0;
		causes->since = now;
	}
	for (unsigned i = 0; i < causes->n; i++)
		if (causes->hashes[i] == hash)
			return false;
	if (causes->n >= ZKL_CAUSES_MAX)
		return false;
	causes->hashes[causes->n++] = hash;
	return true;
}

#endif							/* ZKL_CAUSES_H */
