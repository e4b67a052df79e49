/*-------------------------------------------------------------------------
 *
 * ticks.h
 *	  What is known of a job's ticks, and which of them may be claimed.
 *
 * It is kept in one note for each name (see ZklNote), as a short JSON object: for other
 * zklock servers, and for people with a shell of the coordinator.
 *
 *		{"over":1796076000000000,"unfinished":null,"token":42,"claim":"<uuid>","by":{"server":"a","pid":7}}
 *
 * Pure, see lockname.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_TICKS_H
#define ZKL_TICKS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/contender.h"
#include "common/nodedata.h"

/* Room for what is written, with terminator; a note has as much. */
#define ZKL_TICKS_SIZE	1024

/* Ticks are microseconds since 1970, UTC, and no further away than this. */
#define ZKL_TICK_MAX	(INT64_C(1) << 62)

typedef struct ZklTicks
{
	bool		has_over;
	int64_t		over;			/* the latest that was done, or claimed
								 * without "retry" */
	bool		has_unfinished;
	int64_t		unfinished;		/* claimed with "retry", and not done */
	int64_t		token;			/* the latest claim's; 0 = none since a reset */
	char		claim[ZKL_UUID_SIZE];	/* its name, or that of the reset; ""
										 * = none */
	ZklNodeData by;				/* who made it: server, pid, user */
} ZklTicks;

typedef enum ZklTickState
{
	ZKL_TICK_FREE,				/* may be claimed, by whoever has the lock */
	ZKL_TICK_OVER,				/* it, or a later one, is over */
	ZKL_TICK_BEHIND,			/* another one is unfinished, and comes first */
	ZKL_TICK_BEGUN				/* it is unfinished itself. Without "retry" it
								 * would have a second claimant */
} ZklTickState;

/* May this tick be claimed so? */
extern ZklTickState zkl_ticks_look(const ZklTicks *ticks, int64_t tick, bool retry);

/* Claim a tick that is FREE. The caller fills "by" in. */
extern void zkl_ticks_claim(ZklTicks *ticks, int64_t tick, bool retry, int64_t token, const char *claim);

/* Is this tick unfinished, and was its latest claim made with this token? */
extern bool zkl_ticks_is_claimed_with(const ZklTicks *ticks, int64_t tick, int64_t token);

/* The unfinished tick is done. */
extern void zkl_ticks_finish(ZklTicks *ticks);

/* Returns the length without terminator. doc/internals/formats.md has the format. */
extern size_t zkl_ticks_write(const ZklTicks *ticks, char buf[ZKL_TICKS_SIZE]);

/*
 * Read what zkl_ticks_write() wrote. The keys can have any order, and unknown ones are ignored.
 * Any input is safe. Returns false if a known key is missing, repeated or invalid: a note that
 * is half understood could have a tick done twice.
 */
extern bool zkl_ticks_read(const char *bytes, size_t len, ZklTicks *ticks);

#endif							/* ZKL_TICKS_H */
