/*-------------------------------------------------------------------------
 *
 * lease.h
 *	  The lease on ZooKeeper: until when a backend can rely on its locks.
 *
 * Terms
 *
 * A heartbeat is a write. Its stamp is a time at or before it was sent. Reads,
 * pings and sync prove nothing, because a node that has lost its leader still
 * answers them. T is the smallest timeout that was ever granted to the session.
 * Epsilon is the allowance for clock rates; see common/slew.h.
 *
 * The problem
 *
 * The leader can expire a session T after it last "touched" it. A handshake
 * touches the session, but a write through a follower does not. The follower
 * only reports its clients in its reply to the leader's ping, which is sent
 * every half tick. An answered heartbeat therefore proves no touch by itself.
 *
 * The rule
 *
 * Let before(t) be the stamp of the latest heartbeat on this connection that
 * was answered before t, or else the stamp of the handshake. When heartbeat A
 * is answered, follow this chain:
 *
 *		D = before(A)
 *		C = before(D)
 *		B = before(min(C, D - period) - tick/2)
 *		deadline = B + T - epsilon
 *
 * The follower had B half a tick before C was sent. So when the leader
 * committed C, a ping that would report B was due, even if the leader had
 * paused. That ping preceded D's commit on the link to the follower, and so the
 * reply to it preceded A on the link to the leader. The leader has committed A,
 * so it has touched the session since B. No delay on any link changes this
 * order. test/model/zookeeper_chain.pml checks the argument.
 *
 * The term "D - period" lets the ping of a leader that has not paused be one
 * heartbeat period late. It matters only if D follows C more closely, as when a
 * backend asks for a heartbeat.
 *
 * T never rises within a session. A new leader starts every session with the
 * timeout that it was created with, whatever a later handshake has granted.
 *
 * Example: T = 10 s, and the tick is unknown, so T/4 stands for tick/2. The
 * period is T/32. With quick answers, B is 11 periods before A. The lease then
 * ends 5.56 s after A was sent, and has 5.25 s left when the next one is due.
 *
 * This module is pure. All times are arguments, in microseconds of a monotonic
 * clock that also runs while the machine is suspended.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_LEASE_H
#define ZKL_LEASE_H

#include <stdbool.h>

#include "common/slew.h"

/*
 * Any three remembered heartbeats span more than T / ZKL_LEASE_RESOLUTION, so a
 * full history spans more than T. Older heartbeats prove nothing.
 */
#define ZKL_LEASE_RESOLUTION	64
#define ZKL_LEASE_HISTORY		(2 * ZKL_LEASE_RESOLUTION + 2)

typedef struct ZklHeartbeat
{
	ZklTime		sent;
	ZklTime		answered;
} ZklHeartbeat;

typedef struct ZklLease
{
	ZklTime		timeout;		/* T; 0 = no ZooKeeper session */
	ZklTime		tick;			/* servers' tickTime; 0 = unknown */
	int			slew;			/* of our own clock, ppm; see common/slew.h */
	ZklTime		deadline;		/* 0 = nothing proven yet */

	/* The current connection, and its answered heartbeats, oldest first. */
	ZklTime		handshake;		/* its stamp; 0 = no connection yet */
	ZklHeartbeat history[ZKL_LEASE_HISTORY];
	int			nhistory;
} ZklLease;

/* Returns tick/2. If the tick is unknown, returns T/4: a session lasts at least two ticks. */
extern ZklTime zkl_lease_half_tick(ZklTime timeout, ZklTime tick);

/* Returns the time between heartbeats: T/32, or half a tick if that is less. */
extern ZklTime zkl_lease_period(ZklTime timeout, ZklTime tick);

/* Returns T/4, after which the worker leaves a silent node. The deadline does not depend on it. */
extern ZklTime zkl_lease_stall(ZklTime timeout);

/* Returns about how long the lease lasts after a heartbeat, if all answers are quick. */
extern ZklTime zkl_lease_usual_length(const ZklLease *lease);

/* Begins a session. Nothing is proven until zkl_lease_connected() and zkl_lease_acked() follow. */
extern void zkl_lease_start(ZklLease *lease, ZklTime timeout, ZklTime tick);

/* How much our own clock is off its rate: counts for deadlines from now on. */
extern void zkl_lease_set_slew(ZklLease *lease, int slew);

/* No ZooKeeper session any more: deadline 0. */
extern void zkl_lease_end(ZklLease *lease);

/*
 * Begins a connection, whose handshake has the stamp "handshake" and was granted "timeout". This can
 * lower T and the deadline, and never raises either. Without a session or a timeout, it ends the lease.
 */
extern void zkl_lease_connected(ZklLease *lease, ZklTime timeout, ZklTime handshake);

/*
 * Records that the heartbeat with the stamp "sent" was answered on the current connection, at or before
 * "now". Returns true if the deadline has moved. The caller must have seen every held node on this
 * connection. It may leave heartbeats out, which can only shorten the lease.
 */
extern bool zkl_lease_acked(ZklLease *lease, ZklTime sent, ZklTime now);

#endif							/* ZKL_LEASE_H */
