/*-------------------------------------------------------------------------
 *
 * lease.h
 *	  The lease rule on etcd: until when may a backend believe in its locks?
 *
 * All keys of a server are attached to one lease of etcd, and go when it goes. The
 * rule is: a lease is good for one leader, and for one life. While the leader that
 * granted it leads, heartbeats extend it; when another one may lead, or when it may
 * have been found expired, it is never renewed again. Another lease is granted, and
 * all keys are moved to it. What a lease of T seconds proves is always
 *
 *		deadline = stamp + T - epsilon
 *
 * where the stamp is from before the grant, or the heartbeat, was sent. Neither gaps
 * nor round trips enter: the leader counts from when it applied what we sent, which
 * is later than the stamp.
 *
 * What etcd does (read in 3.4.23 to 3.7.1), and what follows from it:
 *
 * - Only the lessor of the leader expires leases, at the last renewal + T by its own
 *	 monotonic clock; it looks every 500 ms, and the revocation goes through the log.
 *	 A new leader first gives all leases T and its election timeout (Promote). So no
 *	 leader ends a lease that it has granted or taken over before T is over.
 * - But a leader that was stopped and deposed finds on waking that leases are over by
 *	 its own clock, which were renewed at its successor, and forwards its revocations
 *	 to that one, which commits them. Hence "one leader": a keepalive counts only when
 *	 a linearizable read that was sent after its answer shows the term in which the
 *	 lease was granted. And the grant counts only when its own answer shows the term
 *	 that a read before it has shown: then its entry is of that term.
 * - The term in an answer is that of the last log entry that the member has applied. A
 *	 snapshot does not set it, so a member that caught up by one shows an old term until the
 *	 next entry. Hence SYNC: when the member may have installed a snapshot, the worker sends an
 *	 empty write through the log after the keepalive's answer, and only a read after that
 *	 counts. The write's own header is not enough: etcd answers before it sets the term.
 *	 A leader sends a snapshot only to a member that has missed many entries, 5,000 by default.
 *	 So the term is in doubt on a new connection, when the revision has advanced by 10 between
 *	 two steps, and when a heartbeat is suddenly slower than an election; any write of the
 *	 machine ends the doubt. The rule assumes that a member does not miss that many entries
 *	 and an election, and catch up, without either sign. Only a write with every heartbeat
 *	 would need no such assumption.
 *	 A slow disk gives the second sign too, and makes the write slow. So a heartbeat that raises
 *	 the doubt when the next one is due is dropped, and the write follows the next keepalive,
 *	 whose stamp is later. While the doubt lasts no other heartbeat is dropped.
 * - A renewal can slip in between the two steps of a revocation, and is answered with
 *	 a TTL although the lease goes. Hence "one life": an answer counts only while the
 *	 lease cannot have been found expired, that is, before its own deadline. And the
 *	 read comes after the answer and looks at our keys.
 * - A request that was not answered may be executed arbitrarily late, when a member
 *	 wakes. A late move would put a key on a lease that nobody renews. Hence the fence:
 *	 every Txn that puts it or a key of a lock compares the member key's two revisions,
 *	 and after anything unknown the member key is rewritten (BUMP). What carries the
 *	 old mod_revision can only fail then. For the same reason a grant is tried once:
 *	 the next try has another id. A lost lease has no keys and runs out by itself.
 * - A key counts as ours only while kv.lease, as the last answer showed it, is the lease
 *	 whose heartbeats move the deadline; a key that is found on another one is moved.
 * - LeaseGrant's answer has the TTL of the member that answers, which has its own
 *	 minimum. Every lessor uses at least what was asked for, so T is what we asked for.
 * - A Txn without operations, or with serializable ranges only, is a serializable read.
 *	 So READ, LOOK and CONFIRM have at least one range that is not serializable, and
 *	 nothing else.
 *
 * Of clocks nothing but their rates is assumed, see common/slew.h, which has epsilon.
 *
 * One lease, second by second (T = 10 s, no slew, epsilon = 1 s):
 *
 *	  0.000	KEEPALIVE is stamped and sent
 *	  0.002	answered, TTL 10, before 8.375 (the deadline until now, from the heartbeat
 *			at -0.625): CONFIRM is sent
 *	  0.004	answered: the same term, our member and held keys as they should be:
 *			deadline = 0 + 10 - 1 = 9.000
 *	  0.620	the network is cut
 *	  0.625	KEEPALIVE, into the void
 *	  3.125	it has waited for T/4: the driver tries the next member; nothing answers
 *	  8.750	from here on no transaction passes PRE_COMMIT
 *			(zklock.commit_margin = 250 ms)
 *	  9.000	deadline: running transactions are cancelled
 *	  9.233	the earliest expiry, by a leader's clock that is 8.3 % fast
 *	 10.000	the same, by a clock that is right; found up to 0.5 s later
 *
 * And one change of leader, where the locks are kept:
 *
 *	  0.004	deadline = 9.000, as above; the leader dies
 *	  0.625	KEEPALIVE. It waits, or it is forwarded to the dead
 *	  1.900	another leader; it is answered, in time
 *	  1.902	CONFIRM shows another term. The lease is spent, the deadline stands
 *	  3.000	READ, after our share of the up to 1.774 s (a quarter of what is left)
 *			over which servers spread this, shows term t
 *	  3.001	GRANT of the next lease, stamped; its answer shows t
 *	  3.003	MOVE_MEMBER: the member key is on the next lease, the fence has changed
 *	  3.005	MOVE_KEYS, 60 at a time, those held first
 *	  3.010	all that is held was moved: deadline = 3.001 + 10 - 1 = 12.001
 *	  3.020	the waiting ones were moved
 *
 * Two modes. H is the rule above: no writes while nothing happens. S1 trusts no term:
 * each beat, every T/8, grants another lease and moves everything to it. H falls back
 * to S1 for as long as a connection lasts when the terms that it sees cannot be right.
 * Old leases are not revoked: without keys they are a few bytes, the leader revokes
 * them when they are over, with the same one entry in the log that we would write,
 * S1 has nine at a time; and a revocation that comes late, or meets a key that was
 * forgotten, takes that key.
 *
 * This is a step machine. It says which one step is wanted next; the driver sends it
 * and says what became of it. It does no I/O and reads no clock, so that every order
 * of events can be replayed in a test. What is wanted follows from the facts:
 *
 *	step			wanted when								sends
 *	-------------	---------------------------------------	---------------------------
 *	READ			a lease must be granted, mode H			a linearizable read
 *	GRANT			the same, and the term is known			LeaseGrant
 *	CREATE_MEMBER	no session, and a lease was granted		Txn: no member: put member
 *	BUMP			a new connection, or what we know may	Txn: fence: put member,
 *					be out of date							same lease; else get member
 *	LOOK			held keys not seen on this connection	a linearizable read of them
 *	MOVE_MEMBER		a lease is spent, the next is granted	Txn: fence: put member
 *	MOVE_KEYS		keys are not on the lease				Txn: fence: for each key:
 *														create_revision = c: put;
 *														else get
 *	KEEPALIVE		a beat is due, mode H					LeaseKeepAlive
 *	SYNC			it was answered, the term is in doubt	Txn: an empty nested Txn
 *	CONFIRM			it was answered							a linearizable read of the
 *														member and some held keys
 *
 *	put = with ignore_value and the step's lease (CREATE_MEMBER: with a value). One
 *	step is under way at a time, and none that puts while a Txn that makes or downgrades keys
 *	of locks is, nor the other way round; those carry the fence too. A keepalive's answer
 *	says of which it is only by its order, so after one that was not answered the next has
 *	a stream of its own.
 *
 * The step is stamped when zkl_etcd_lease_next() hands it out. Before it is sent the
 * driver saves the machine (zkl_etcd_lease_save()), so that the next worker knows every
 * lease that a key of ours can be on.
 *
 * A connection that does not answer within T/4 is the driver's affair: it disconnects
 * and tries the next member. Whatever was under way is then unknown.
 *
 * When the database is full (NOSPACE) nothing can be put. Then the fence stays as it is
 * and heartbeats go on extending, until the lease is spent. That is safe without BUMP:
 * what may come late carries our mod_revision or an older one, and with ours everything
 * moves to the lease that we have. A step that is answered with NOSPACE may have been
 * executed (see outcome.h), so its outcome counts as unknown.
 *
 * Pure: all times are arguments, in microseconds of CLOCK_BOOTTIME. No includes but our
 * own.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_LEASE_H
#define ZKL_ETCD_LEASE_H

#include <stdbool.h>

#include "common/slew.h"
#include "etcd/grpc/outcome.h"

/* T in whole seconds. Above 300 s etcd may checkpoint what is left of a lease. */
#define ZKL_ETCD_SECONDS_MIN	4
#define ZKL_ETCD_SECONDS_MAX	300

/* Keys in one Txn at most; by default etcd allows 128 operations, nested ones included. */
#define ZKL_ETCD_CHUNK			60

typedef enum ZklEtcdLeaseMode
{
	ZKL_ETCD_H,					/* keepalive and confirm */
	ZKL_ETCD_S1					/* a fresh lease at each beat */
} ZklEtcdLeaseMode;

/* A lease of etcd. */
typedef struct ZklEtcdGrant
{
	int64_t		id;				/* 0 = none */
	uint64_t	term;			/* in which it was granted; 0 = not known */
	ZklTime		good_until;		/* 0 = not known to be granted */
} ZklEtcdGrant;

/* What an answer shows of one of our keys; create_revision 0 = it is not there. */
typedef struct ZklEtcdKv
{
	int64_t		create_revision;
	int64_t		mod_revision;
	int64_t		lease;
} ZklEtcdKv;

typedef enum ZklEtcdKeyState
{
	ZKL_ETCD_KEY_NONE = 0,		/* no key of ours that we know of */
	ZKL_ETCD_KEY_WAITING,		/* ours, and not granted */
	ZKL_ETCD_KEY_HELD,			/* granted: somebody relies on it */
	ZKL_ETCD_KEY_LEAVING,		/* to be deleted: never moved any more */
	ZKL_ETCD_KEY_LOST			/* was HELD or WAITING and is not ours any
								 * more; what is left of it must be deleted */
} ZklEtcdKeyState;

/* One key below the member. The array is the caller's. */
typedef struct ZklEtcdLeaseKey
{
	ZklEtcdKeyState state;
	uint32_t	seen;			/* the connection it was last seen on; 0 =
								 * none of this worker's */
	int64_t		create_revision;
	int64_t		lease;			/* it was on then; 0 = not known */
} ZklEtcdLeaseKey;

typedef enum ZklEtcdStepKind
{
	ZKL_ETCD_NONE = 0,
	ZKL_ETCD_READ,
	ZKL_ETCD_GRANT,
	ZKL_ETCD_CREATE_MEMBER,
	ZKL_ETCD_BUMP,
	ZKL_ETCD_LOOK,
	ZKL_ETCD_MOVE_MEMBER,
	ZKL_ETCD_MOVE_KEYS,
	ZKL_ETCD_KEEPALIVE,
	ZKL_ETCD_CONFIRM,
	ZKL_ETCD_SYNC
} ZklEtcdStepKind;

typedef struct ZklEtcdLeaseStep
{
	ZklEtcdStepKind kind;
	uint32_t	serial;			/* comes back with the answer */
	int64_t		lease;			/* to grant, to put keys on, to keep alive */
	int64_t		seconds;		/* GRANT: T */

	/* the fence: of the member */
	int64_t		create_revision;
	int64_t		mod_revision;

	/* LOOK, MOVE_KEYS, CONFIRM */
	int			nkeys;
	struct
	{
		int			key;		/* index */
		int64_t		create_revision;
	}			keys[ZKL_ETCD_CHUNK];
} ZklEtcdLeaseStep;

/* The facts of an answer. */
typedef struct ZklEtcdLeaseAnswer
{
	ZklEtcdOutcome outcome;

	/* with DONE: the header */
	uint64_t	cluster_id;
	int64_t		revision;
	uint64_t	raft_term;

	int64_t		ttl;			/* KEEPALIVE; GRANT's is not used */
	bool		succeeded;		/* a Txn's compares */
	ZklEtcdKv	member;			/* CONFIRM; BUMP that did not succeed */

	/* as many as the step has: what is there, with MOVE_KEYS after the move */
	const ZklEtcdKv *keys;
} ZklEtcdLeaseAnswer;

/* What happened, since it was last asked for. */
#define ZKL_ETCD_NEWS_BEGAN		0x01	/* a session: there is a member */
#define ZKL_ETCD_NEWS_DEADLINE	0x02	/* the deadline has moved */
#define ZKL_ETCD_NEWS_LOST		0x04	/* keys are LOST; told before DEADLINE */
#define ZKL_ETCD_NEWS_OVER		0x08	/* the session is over: "over" says
										 * why. All keys are lost, and
										 * forgotten here */

typedef enum ZklEtcdOver
{
	ZKL_ETCD_OVER_NOT = 0,
	ZKL_ETCD_OVER_NOT_BEGUN,
	ZKL_ETCD_OVER_MEMBER_GONE,
	ZKL_ETCD_OVER_FOREIGN,		/* somebody else has written our member key */
	ZKL_ETCD_OVER_CLUSTER,		/* another cluster answers */
	ZKL_ETCD_OVER_REVISION,		/* its revision went back, or leapt: restored */
	ZKL_ETCD_OVER_UNSURE		/* it is not known whether the member was made */
} ZklEtcdOver;

/* What the next worker needs. In shared memory, zero at first. */
typedef struct ZklEtcdLeaseSaved
{
	uint32_t	magic;
	uint32_t	size;
	uint64_t	incarnation;	/* names our keys */
	ZklEtcdGrant lease;
	ZklEtcdGrant next;
	int64_t		member_created;
	int64_t		member_modified;
	uint64_t	cluster_id;
	int64_t		revision;
} ZklEtcdLeaseSaved;

typedef struct ZklEtcdLease
{
	/* fixed */
	ZklTime		timeout;		/* T */
	ZklTime		epsilon;
	ZklEtcdLeaseMode mode;
	ZklEtcdLeaseKey *keys;
	int			nkeys;

	/* the session */
	ZklEtcdOver over;
	uint64_t	incarnation;
	int64_t		member_created; /* create_revision; 0 = no session */
	int64_t		member_modified;	/* mod_revision */
	uint64_t	cluster_id;		/* 0 = not known yet */
	int64_t		revision;		/* highest seen in any answer of a Txn */
	uint64_t	term;			/* in a linearizable answer */
	ZklTime		deadline;		/* 0 = nothing proven yet */

	/*
	 * The member is on "lease", or, while a MOVE_MEMBER may have been
	 * executed, on "next".
	 */
	ZklEtcdGrant lease;
	ZklEtcdGrant next;
	bool		spent;			/* "lease" is not renewed any more */
	ZklTime		replace_at;		/* spent: not before this */

	/* connections are numbered from 1 on, and no number comes twice */
	uint32_t	connection;		/* 0 = none */
	uint32_t	bumped;			/* the member was rewritten on this one, and
								 * nothing is unknown since */
	uint32_t	distrusted;		/* on this one terms cannot be right */

	uint64_t	read_term;		/* READ showed it, for the GRANT that follows;
								 * 0 = READ comes first */
	ZklTime		renewal;		/* KEEPALIVE's stamp, answered and to be
								 * confirmed; 0 = none */

	bool		synced;			/* a SYNC has followed that KEEPALIVE */
	bool		term_in_doubt;	/* the member may have installed a snapshot */
	int64_t		step_revision;	/* in the latest answer to a Txn of the
								 * machine */
	ZklTime		beat_took;		/* the latest KEEPALIVE and its CONFIRM */
	ZklTime		dropped_took;	/* a KEEPALIVE that was dropped without a
								 * CONFIRM; 0 = none */

	ZklTime		beat_at;		/* the next is due */
	ZklTime		retry_at;		/* after a refusal: no step before this */
	ZklTime		puts_at;		/* after NOSPACE: no put before this */
	int			turn;			/* key that CONFIRM and MOVE_KEYS begin with */
	int			chunk;			/* keys in one step at most, on this
								 * connection */
	int			nused;			/* keys from this one on have no state */

	/*
	 * On this connection all HELD keys were seen, and they and all WAITING
	 * ones were on this lease; 0 = not known. That is of use while both are
	 * the current ones.
	 */
	int64_t		calm_lease;
	uint32_t	calm_connection;

	ZklEtcdLeaseStep step;		/* under way, or NONE */
	ZklTime		sent;			/* its stamp */
	int64_t		floor;			/* "revision" then */
	unsigned int news;
} ZklEtcdLease;

/* Whole seconds to ask for, from a setting: rounded up, within the limits. */
extern int	zkl_etcd_lease_seconds(ZklTime timeout);

/* Derived times. */
extern ZklTime zkl_etcd_lease_period(ZklTime timeout, ZklEtcdLeaseMode mode);	/* T/16, S1: T/8 */
extern ZklTime zkl_etcd_lease_stall(ZklTime timeout);	/* T/4 */

/*
 * A machine without a session. "seconds" must not change as long as something is
 * saved. "slew": our own clock's deviation in ppm, at most ZKL_SLEW_MAX counts.
 * Follow it by zkl_etcd_lease_begin() or zkl_etcd_lease_attach().
 */
extern void zkl_etcd_lease_init(ZklEtcdLease *lease, int seconds, int slew, ZklEtcdLeaseMode mode,
								ZklEtcdLeaseKey *keys, int nkeys);

/* Our clock's rate has changed; counts for what is granted or renewed from now on. */
extern void zkl_etcd_lease_set_slew(ZklEtcdLease *lease, int slew);

/* Begin a session. "incarnation" is random, and in the names of all its keys. */
extern void zkl_etcd_lease_begin(ZklEtcdLease *lease, uint64_t incarnation);

/*
 * Go on with what an earlier worker has saved; "deadline" is the one that it has
 * published. Returns false when there is nothing to go on with: begin. Follow it by
 * zkl_etcd_lease_adopt() for each key.
 */
extern bool zkl_etcd_lease_attach(ZklEtcdLease *lease, const ZklEtcdLeaseSaved *saved,
								  ZklTime deadline);

/* Must be called after each zkl_etcd_lease_next() and before its step is sent. */
extern void zkl_etcd_lease_save(const ZklEtcdLease *lease, ZklEtcdLeaseSaved *saved);

/* Connections. disconnected: what is under way is unknown from now on. */
extern void zkl_etcd_lease_connected(ZklEtcdLease *lease, uint32_t connection);
extern void zkl_etcd_lease_disconnected(ZklEtcdLease *lease, ZklTime now);

/*
 * The next step, stamped "now"; false when there is none now, see
 * zkl_etcd_lease_next_at(). "fresh" is a random number above 0 that no GRANT has had:
 * the id of a lease to be granted. "writing": a Txn with puts of the driver's
 * own is under way.
 */
extern bool zkl_etcd_lease_next(ZklEtcdLease *lease, ZklTime now, int64_t fresh, bool writing,
								ZklEtcdLeaseStep *step);

/* When zkl_etcd_lease_next() wants to be called again, if nothing happens before. */
extern ZklTime zkl_etcd_lease_next_at(const ZklEtcdLease *lease, ZklTime now);

/* What became of the step with this serial; passed over when it is not under way. */
extern void zkl_etcd_lease_answered(ZklEtcdLease *lease, uint32_t serial,
									const ZklEtcdLeaseAnswer *answer, ZklTime now);

/*
 * Instead of zkl_etcd_lease_answered(): the member refused the step with this serial as too large.
 * Steps on this connection have half as many keys from now on, and the next one is due at once.
 * Returns false, and changes nothing, if the step is not under way or cannot be made smaller.
 */
extern bool zkl_etcd_lease_shrink(ZklEtcdLease *lease, uint32_t serial);

/* ZKL_ETCD_NEWS_ bits since the last call. Ask after each other call. */
extern unsigned int zkl_etcd_lease_news(ZklEtcdLease *lease);

/*
 * A Txn of the driver: its fence said no, or its outcome is unknown; or it was refused
 * since the database is full.
 */
extern void zkl_etcd_lease_unsure(ZklEtcdLease *lease);
extern void zkl_etcd_lease_nospace(ZklEtcdLease *lease, ZklTime now);

/*
 * A key that is LEAVING cannot be deleted. It is not moved to the next lease, so it goes when this
 * one has run out.
 */
extern void zkl_etcd_lease_replace(ZklEtcdLease *lease, ZklTime now);

/*
 * A Txn of the driver's own was answered, and showed this revision. What is sent from now on
 * must be answered with no lower one: else the cluster has lost what it had acknowledged.
 */
extern void zkl_etcd_lease_showed(ZklEtcdLease *lease, int64_t revision);

/*
 * May the driver send a Txn with puts? It carries the fence (member_created,
 * member_modified) and puts keys on lease.id, as they are at that moment.
 */
extern bool zkl_etcd_lease_may_write(const ZklEtcdLease *lease, ZklTime now);

/* Is a Txn with puts of its own under way? Then no other is to be sent. */
extern bool zkl_etcd_lease_is_writing(const ZklEtcdLease *lease);

/*
 * Keys. An answer, that was asked for on this connection and in this session, shows the
 * key: it is there and WAITING from then on, or is seen again. One that is not there, or
 * is another, is LOST. What was LOST is not found again, until it is forgotten.
 */
extern void zkl_etcd_lease_found(ZklEtcdLease *lease, int key, const ZklEtcdKv *kv);

/* A key of an earlier worker's, not seen yet. After attach. */
extern void zkl_etcd_lease_adopt(ZklEtcdLease *lease, int key, int64_t create_revision, bool held);

/* May it be granted? (That nothing is before it in its queue is the caller's to know.) */
extern bool zkl_etcd_lease_may_hold(const ZklEtcdLease *lease, int key, ZklTime now);
extern void zkl_etcd_lease_hold(ZklEtcdLease *lease, int key, ZklTime now);

/* It may be gone: look at it, before the deadline moves. */
extern void zkl_etcd_lease_doubt(ZklEtcdLease *lease, int key);

/* It is about to be deleted. */
extern void zkl_etcd_lease_leave(ZklEtcdLease *lease, int key);

/* It is gone, and the index is free. */
extern void zkl_etcd_lease_forget(ZklEtcdLease *lease, int key);

/*
 * For the tests only, which show that they fail when a part of the rule is taken out.
 * Without ZKL_ETCD_LEASE_BREAKABLE none of this is compiled.
 */
#ifdef ZKL_ETCD_LEASE_BREAKABLE
#define ZKL_ETCD_BREAK_FENCE		0x01	/* moves do not compare the member */
#define ZKL_ETCD_BREAK_TERM			0x02	/* terms are not compared */
#define ZKL_ETCD_BREAK_LIFE			0x04	/* an answer after the lease's own
											 * deadline counts */
#define ZKL_ETCD_BREAK_KV_LEASE		0x08	/* a key that is found is taken to
											 * be on the lease */
#define ZKL_ETCD_BREAK_CONFIRM		0x10	/* a keepalive counts without the
											 * read */
#define ZKL_ETCD_BREAK_ASKED		0x20	/* the TTL of the answer, not that
											 * asked for */
#define ZKL_ETCD_BREAK_STAMP		0x40	/* counted from the answer */
#define ZKL_ETCD_BREAK_BUMP			0x80	/* a new connection, and what is
											 * unknown, need no BUMP */
#define ZKL_ETCD_BREAK_RANGE		0x100	/* READ, LOOK and CONFIRM have
											 * serializable ranges */
#define ZKL_ETCD_BREAK_LOOK			0x200	/* who waits for one is the first
											 * when that one's key goes: no
											 * look at the queue (watches.c) */
#define ZKL_ETCD_BREAK_SYNC			0x400	/* a term is never in doubt */
#define ZKL_ETCD_BREAK_ONLY			0x800	/* a handover counts with several
											 * keys ahead */
#define ZKL_ETCD_BREAK_PUT			0x1000	/* a handover needs no put */
extern unsigned int zkl_etcd_lease_break;
#define ZKL_ETCD_BROKEN(part)	((zkl_etcd_lease_break & ZKL_ETCD_BREAK_##part) != 0)
#else
#define ZKL_ETCD_BROKEN(part)	false
#endif

#endif							/* ZKL_ETCD_LEASE_H */
