/*-------------------------------------------------------------------------
 *
 * heartbeat_watch.h
 *	  Decide whether heartbeats keep failing, whatever the coordinator and the cause.
 *
 * The other entries of zk_session.trouble end with a new connection or a new lease. A fault that lets the
 * worker reconnect, and then hits the heartbeats again, would therefore abort holders without a trace.
 * T is the session timeout. Heartbeats "keep failing" in two cases:
 *
 * - The worker can connect, but its heartbeats have been overdue for T/2 longer than they have been on
 *	 time, and they have failed in three separate rounds. A restart or a silent node causes at most two
 *	 rounds, and a distant coordinator none. This ends when heartbeats have been on time for as long as
 *	 they were overdue, at most for T.
 *
 * - The lease has lapsed or ended twice within 2 T. That also covers heartbeats that only come too late.
 *	 This ends 2 T after the latest lapse.
 *
 * Pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_HEARTBEAT_WATCH_H
#define ZKL_HEARTBEAT_WATCH_H

#include <stdint.h>

#include "common/clock.h"

/* What the worker knows in one turn of its loop. */
typedef struct ZklHeartbeatSample
{
	ZklTime		now;
	ZklTime		timeout;		/* T */
	uint64_t	acknowledged;	/* heartbeats, in total */
	uint64_t	failed;			/* likewise */
	uint32_t	epoch;			/* of the lease word */
	bool		has_lease;
	bool		connected;
	bool		explained;		/* another entry names the cause, and will
								 * until that is corrected */
} ZklHeartbeatSample;

/* Begin with zeros. */
typedef struct ZklHeartbeatWatch
{
	ZklHeartbeatSample last;
	ZklTime		acknowledged_at;
	ZklTime		connected_at;	/* when it last had a connection */
	ZklTime		overdue;		/* time overdue, less time on time; 0 to T */
	int			rounds;			/* of failures, since "overdue" was 0 */
	ZklTime		round_at;		/* when the latest one began */
	bool		has_connected;	/* since then */
	bool		is_failing;		/* the first case above */
	bool		has_had_lease;
	uint32_t	epoch;			/* of the latest current lease */
	ZklTime		recovered_at;	/* end of the latest lapse; 0 = none */
	ZklTime		lapsing_until;	/* the second case above */
} ZklHeartbeatWatch;

/* Takes the next sample, and returns whether heartbeats keep failing. */
extern bool zkl_heartbeats_keep_failing(ZklHeartbeatWatch *watch, const ZklHeartbeatSample *sample);

#endif							/* ZKL_HEARTBEAT_WATCH_H */
