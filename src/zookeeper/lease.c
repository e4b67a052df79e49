/*-------------------------------------------------------------------------
 *
 * lease.c
 *	  The lease on ZooKeeper: until when a backend can rely on its locks.
 *
 * The header has the rule and its reasons. This file adds the history of
 * answered heartbeats. Forgetting one is always safe, because the chain then
 * takes an older one.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/lease.h"

#include <string.h>

static ZklTime
min_time(ZklTime a, ZklTime b)
{
	return a < b ? a : b;
}

ZklTime
zkl_lease_half_tick(ZklTime timeout, ZklTime tick)
{
	return tick > 0 ? tick / 2 : timeout / 4;
}

ZklTime
zkl_lease_period(ZklTime timeout, ZklTime tick)
{
	return min_time(timeout / 32, zkl_lease_half_tick(timeout, tick));
}

ZklTime
zkl_lease_stall(ZklTime timeout)
{
	return timeout / 4;
}

/* Returns the deadline that follows from a touch at or after "touched". */
static ZklTime
deadline_after(const ZklLease *lease, ZklTime touched)
{
	return touched + lease->timeout - zkl_epsilon(lease->timeout, lease->slew);
}

ZklTime
zkl_lease_usual_length(const ZklLease *lease)
{
	return deadline_after(lease, 0) - zkl_lease_half_tick(lease->timeout, lease->tick) -
		3 * zkl_lease_period(lease->timeout, lease->tick);
}

void
zkl_lease_start(ZklLease *lease, ZklTime timeout, ZklTime tick)
{
	memset(lease, 0, sizeof(*lease));
	lease->timeout = timeout;
	lease->tick = tick;
}

void
zkl_lease_set_slew(ZklLease *lease, int slew)
{
	lease->slew = slew;
}

void
zkl_lease_end(ZklLease *lease)
{
	zkl_lease_start(lease, 0, lease->tick);
}

void
zkl_lease_connected(ZklLease *lease, ZklTime timeout, ZklTime handshake)
{
	if (lease->timeout <= 0 || timeout <= 0)
	{
		zkl_lease_end(lease);
		return;
	}

	/*
	 * The chain relies on the order of messages between one node and its
	 * leader.
	 */
	lease->handshake = handshake;
	lease->nhistory = 0;

	/*
	 * A new worker can inherit a deadline that is older than the shortest
	 * timeout.
	 */
	lease->timeout = min_time(lease->timeout, timeout);
	lease->deadline = min_time(lease->deadline, deadline_after(lease, handshake));
}

/* Returns the stamp of the latest heartbeat that was answered before "time", or else of the handshake. */
static ZklTime
answered_before(const ZklLease *lease, ZklTime time)
{
	for (int i = lease->nhistory - 1; i >= 0; i--)
	{
		if (lease->history[i].answered < time)
			return lease->history[i].sent;
	}
	return lease->handshake;
}

/* Appends a heartbeat to the history. In a burst, it replaces the latest one. */
static void
remember(ZklLease *lease, ZklTime sent, ZklTime answered)
{
	ZklHeartbeat *history = lease->history;
	int			n = lease->nhistory;

	if (n >= 2 && sent - history[n - 2].sent <= lease->timeout / ZKL_LEASE_RESOLUTION)
		n--;
	else if (n == ZKL_LEASE_HISTORY)
	{
		n--;
		memmove(&history[0], &history[1], (size_t) n * sizeof(history[0]));
	}
	history[n].sent = sent;
	history[n].answered = answered;
	lease->nhistory = n + 1;
}

bool
zkl_lease_acked(ZklLease *lease, ZklTime sent, ZklTime now)
{
	ZklTime		half_tick = zkl_lease_half_tick(lease->timeout, lease->tick);
	ZklTime		period = zkl_lease_period(lease->timeout, lease->tick);
	ZklTime		d;
	ZklTime		c;
	ZklTime		b;

	if (lease->handshake == 0 || sent < lease->handshake || sent > now)
		return false;

	d = answered_before(lease, sent);
	c = answered_before(lease, d);
	b = answered_before(lease, min_time(c, d - period) - half_tick);
	remember(lease, sent, now);

	if (deadline_after(lease, b) <= lease->deadline)
		return false;
	lease->deadline = deadline_after(lease, b);
	return true;
}
