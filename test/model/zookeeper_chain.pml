/*
 * zookeeper_chain.pml
 *	  The lease rule on ZooKeeper. README explains the notation.
 *
 * The leader can expire a session T after it last touched it. A follower forwards a heartbeat at once,
 * but reports the session for a touch only in its reply to a ping, which the leader sends every half
 * tick. An answered heartbeat therefore does not prove a touch. A chain of four does:
 *
 *	B	is answered, so the follower has heard the session.
 *	C	is sent half a tick after B's answer. When C commits, a ping that reports B is due.
 *	D	is sent after C's answer. That ping precedes D's commit, even if the leader had paused.
 *	A	is sent after D's answer. The reply to the ping precedes A on the way to the leader.
 *
 * So A's answer proves the deadline "B's stamp + T". The worker of the model sends only the heartbeats
 * of one chain after another, because further heartbeats could only add touches.
 *
 * D is also sent at least half a tick and one heartbeat period after B's answer. That lets a leader that
 * does not pause send its pings up to one period late. It does not cover a late ping and a pause together.
 *
 * A handshake touches the session too, and negotiates T again. A new leader knows only the T with which
 * the session was created, so the worker uses the smallest T that the session ever had.
 *
 * Invariant:
 *	lease_ends_first	The worker's deadline is never later than the earliest expiry of the session.
 *
 * Stands for:
 *	src/zookeeper/lease.c	zkl_lease_start(), zkl_lease_connected(), zkl_lease_acked(), answered_before()
 *	src/zookeeper/session.c	zk_session_attach(), zk_resume_session()
 *	src/zookeeper/heartbeats.c	zk_heartbeat_if_due()
 *
 * Bounds: one session, and a T of one tick or of one and a half. Each link keeps its order. Delays,
 * pauses, heartbeats, reconnects and leader changes have no limit.
 *
 * Not modeled: clock rates and late timers, which epsilon covers; a worker that is connected to the
 * leader, which touches the session at each request; observers; the limited history of heartbeats.
 *
 * Copyright (c) 2026, zklock developers
 */
#include "invariant.inc"

hidden byte lease_ends_first;

#ifndef MAY_RECONNECT
#define MAY_RECONNECT	1
#endif
#ifndef MAY_PAUSE
#define MAY_PAUSE		1		/* the leader */
#endif

/* Durations, in units of a quarter tick. All timers count down and stop at 0, so time has no end. */
#define HALF_TICK	2
#define PERIOD		1
#define LATE		(WITH_LATE_PINGS * PERIOD)	/* by how much a running leader's ping can be late */
#define SHORT_T		4
#define LONG_T		6

#define min(a, b)			((a) < (b) -> (a) : (b))
#define max(a, b)			((a) > (b) -> (a) : (b))
#define count_down(timer)	timer = max(timer - 1, 0)

mtype = {HEARTBEAT, TOUCH, COMMIT, PING};

/* the links */
byte	to_follower;			/* heartbeats that the follower has not read */
chan	to_leader = [5] of {mtype};
chan	from_leader = [5] of {mtype};
bool	ping_is_last;			/* from_leader ends with a ping, so another one would add nothing */

/* the ensemble */
byte	created_t;				/* T of the session's creation */
byte	connection_t;			/* T of this connection, which the follower reports in a touch */
byte	old_touch_t;			/* an earlier follower can still report a touch with this T */
bool	heard;					/* the follower has heard the session since the last ping */
bool	deposed;				/* the follower's leader has been replaced, and does not know it */
byte	ping_in;				/* time until the next ping is due, plus LATE */
byte	expiry_in;				/* time until the real leader can expire the session */

/* the worker */
mtype = {SEND_B, SEND_C, SEND_D, SEND_A, AWAIT_A};
mtype	step = SEND_B;
byte	unanswered;				/* heartbeats on this connection */
byte	wait;					/* time until D may be sent; C may be sent PERIOD earlier */
byte	lease_t;				/* ZklLease.timeout */
byte	b_left;					/* time until B's stamp + T */
byte	handshake_left;			/* time until the handshake's stamp + T */
byte	lease_left;				/* time until ZklLease.deadline */

inline send_heartbeat(next_step)
{
	to_follower++;
	unanswered++;
	step = next_step
}

/* zkl_lease_acked(), answered_before(). Without a whole chain, an answer proves the touch of the handshake. */
inline answer_arrives()
{
	unanswered--;
	lease_left = max(lease_left, handshake_left);
	if
	:: step == SEND_C && !NO_ANSWER_OF_B ->
		wait = HALF_TICK + PERIOD - NO_FULL_HALF_TICK;
		b_left = (NO_SEND_STAMP -> lease_t : b_left)
	:: else
	fi
}

/* The leader reads one message from the follower. A deposed leader has no quorum, and commits nothing. */
inline leader_reads()
{
	if
	:: to_leader?TOUCH -> expiry_in = (deposed -> expiry_in : connection_t)
	:: to_leader?HEARTBEAT ->
		if
		:: !deposed -> from_leader!COMMIT; ping_is_last = false
		:: else
		fi
	fi
}

inline send_ping()
{
	if
	:: !ping_is_last -> from_leader!PING; ping_is_last = true
	:: else
	fi;
	ping_in = HALF_TICK + LATE
}

/* The old connection ends, and its messages are lost. Its follower can still report the session. */
inline disconnect()
{
	old_touch_t = (old_touch_t -> min(old_touch_t, connection_t) : connection_t);
	do
	:: to_leader?_
	:: from_leader?_
	:: empty(to_leader) && empty(from_leader) -> break
	od;
	to_follower = 0; ping_is_last = false; heard = false;
	step = SEND_B; unanswered = 0; wait = 0; b_left = 0; handshake_left = 0
}

/* The ensemble's side of a handshake. Even a deposed leader accepts it. */
inline grant_timeout()
{
	if
	:: connection_t = SHORT_T
	:: connection_t = LONG_T
	fi;
	if
	:: deposed = false; expiry_in = connection_t
	:: deposed
	fi
}

/* zk_resume_session(), zkl_lease_connected() */
inline handshake_answered()
{
	lease_t = (NO_SMALLEST_TIMEOUT -> connection_t : min(lease_t, connection_t));
	handshake_left = lease_t;
	lease_left = (NO_LOWER_DEADLINE -> lease_left : min(lease_left, handshake_left));
	lease_left = (NO_ANSWER_AFTER_HANDSHAKE -> handshake_left : lease_left)
}

active proctype world()
{
	/* The session is created: zkl_lease_start() */
	atomic { grant_timeout(); created_t = connection_t; lease_t = connection_t; handshake_left = lease_t };

	do
	:: invariant(lease_ends_first, lease_left <= expiry_in)

	/* The worker sends the chain: zk_heartbeat_if_due() */
	:: d_step { step == SEND_B && !unanswered ->
		b_left = lease_t;
		wait = (NO_ANSWER_OF_B -> HALF_TICK + PERIOD : 0);
		send_heartbeat(SEND_C) }
	:: d_step { step == SEND_C && (!unanswered || NO_ANSWER_OF_B) && wait <= PERIOD -> send_heartbeat(SEND_D) }
	:: d_step { step == SEND_D && (!unanswered || NO_ANSWER_OF_C) && (wait == 0 || NO_PERIOD) -> send_heartbeat(SEND_A) }
	:: d_step { step == SEND_A && (!unanswered || NO_ANSWER_OF_D) -> send_heartbeat(AWAIT_A) }
	:: d_step { step == AWAIT_A && (!unanswered || NO_ANSWER_OF_A) ->
		lease_left = max(lease_left, b_left);
		b_left = 0;
		step = SEND_B }

	/* The follower forwards a heartbeat, because it is a write. It would answer a read by itself. */
	:: d_step { to_follower > 0 ->
		to_follower--;
		heard = true;
		if
		:: NO_WRITE -> answer_arrives()
		:: else -> to_leader!HEARTBEAT
		fi }

	/* The follower reads from the leader. A late answer is a commit that it reads late. */
	:: d_step { from_leader?[COMMIT] -> from_leader?_; answer_arrives() }
	:: d_step { from_leader?[PING] && nfull(to_leader) ->
		from_leader?_;
		ping_is_last = ping_is_last && len(from_leader) > 0;
		if
		:: heard -> heard = false; to_leader!TOUCH
		:: else
		fi }

	/* The leader runs. After a pause, it can commit all that has arrived before it sends the overdue ping. */
	:: d_step { ping_in <= LATE -> send_ping() }
	:: atomic { nempty(to_leader) && (ping_in > 0 || MAY_PAUSE) ->
		leader_reads();
		do
		:: nempty(to_leader) -> leader_reads()
		:: break
		od;
		if
		:: ping_in == 0 && !WITH_STARVED_PINGS -> send_ping()
		:: else
		fi }
	:: d_step { old_touch_t -> expiry_in = old_touch_t }

	/* A new leader is elected, and gives the session its first timeout. */
	:: d_step { deposed = true; expiry_in = created_t }

	/* The worker reconnects. So does a restarted one, after zk_session_attach() has restored T. */
	:: atomic { MAY_RECONNECT ->
		disconnect();
		grant_timeout();
		if
		:: handshake_answered()
		:: NO_SAVED_TIMEOUT -> lease_t = connection_t; handshake_answered()
		:: WITH_LOST_HANDSHAKE
		fi }

	/* Time passes. If a ping is overdue, the leader is paused. */
	:: d_step { ping_in > 0 || MAY_PAUSE ->
		count_down(ping_in); count_down(expiry_in);
		count_down(wait); count_down(b_left); count_down(handshake_left); count_down(lease_left) }
	od
}
