/*-------------------------------------------------------------------------
 *
 * lease.c
 *	  The lease rule on etcd: until when may a backend believe in its locks?
 *
 * The rule and its reasons are in the header. Here is how it is kept: answers change
 * facts, wanted() reads the facts and says which step comes next, and settle() is the
 * one place where the deadline moves.
 *
 * The next lease takes the place of the one before as soon as the member is on it
 * (adopt_next()), so that the member is always on one of two leases, and creates use
 * the new one. The deadline stays where it was until all that is held has followed.
 * A lease is good longer than the one before, since it was stamped later, so a deadline
 * that was proven for the earlier one holds for keys on the later one as well.
 *
 * When in doubt everything here errs towards a shorter lease.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/lease.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#define SAVED_MAGIC		0x7a6b6c65	/* "zkle" */

/* Signs of a snapshot: so many revisions between two steps, or a heartbeat as slow as an election. */
#define SNAPSHOT_REVISIONS	10
#define SNAPSHOT_DELAY		ZKL_MS(1000)

_Static_assert(sizeof(ZklEtcdLeaseSaved) <= 96, "it has its place in shared memory");

#ifdef ZKL_ETCD_LEASE_BREAKABLE
unsigned int zkl_etcd_lease_break;

/* A test sets the environment of a server whose worker is to go without a part. */
__attribute__((constructor))
static void
read_environment(void)
{
	const char *parts = getenv("ZKLOCK_ETCD_LEASE_BREAK");

	if (parts != NULL)
		zkl_etcd_lease_break = (unsigned int) strtoul(parts, NULL, 0);
}
#endif
#define BROKEN(part)	ZKL_ETCD_BROKEN(part)

static ZklTime
min_time(ZklTime a, ZklTime b)
{
	return a < b ? a : b;
}

static ZklTime
max_time(ZklTime a, ZklTime b)
{
	return a > b ? a : b;
}

/*
 * Derived times
 */

int
zkl_etcd_lease_seconds(ZklTime timeout)
{
	if (timeout <= ZKL_MS(1000) * ZKL_ETCD_SECONDS_MIN)
		return ZKL_ETCD_SECONDS_MIN;
	if (timeout >= ZKL_MS(1000) * ZKL_ETCD_SECONDS_MAX)
		return ZKL_ETCD_SECONDS_MAX;
	return (int) ((timeout + ZKL_MS(1000) - 1) / ZKL_MS(1000));
}

ZklTime
zkl_etcd_lease_period(ZklTime timeout, ZklEtcdLeaseMode mode)
{
	return mode == ZKL_ETCD_H ? timeout / 16 : timeout / 8;
}

ZklTime
zkl_etcd_lease_stall(ZklTime timeout)
{
	return timeout / 4;
}

/* After a refusal: no busy loop. */
static ZklTime
pause_after(const ZklEtcdLease *lease)
{
	return min_time(lease->timeout / 64, ZKL_MS(500));
}

/* After NOSPACE: until somebody has made room. */
static ZklTime
pause_puts(const ZklEtcdLease *lease)
{
	return min_time(lease->timeout / 4, ZKL_MS(5000));
}

/* So late in its life a lease is not worth to move to. */
static bool
is_near(const ZklEtcdLease *lease, const ZklEtcdGrant *grant, ZklTime now)
{
	return grant->good_until - now < lease->timeout / 4;
}

/*
 * Facts
 */

static bool
in_session(const ZklEtcdLease *lease)
{
	return lease->member_created != 0;
}

static ZklEtcdLeaseMode
mode_now(const ZklEtcdLease *lease)
{
	return lease->distrusted != 0 && lease->distrusted == lease->connection ?
		ZKL_ETCD_S1 : lease->mode;
}

/* Nothing of ours that was sent can be executed any more, or harm. */
static bool
is_sure(const ZklEtcdLease *lease)
{
	return lease->connection != 0 && (lease->bumped == lease->connection || BROKEN(BUMP));
}

static bool
is_put(ZklEtcdStepKind kind)
{
	return kind == ZKL_ETCD_CREATE_MEMBER || kind == ZKL_ETCD_BUMP ||
		kind == ZKL_ETCD_MOVE_MEMBER || kind == ZKL_ETCD_MOVE_KEYS;
}

/* Must a write go through the log before a read can confirm the renewal? */
static bool
needs_sync(const ZklEtcdLease *lease)
{
	return lease->term_in_doubt && !lease->synced && !BROKEN(SYNC);
}

/* A network that is always slow is no sign of a snapshot. */
static bool
is_suddenly_slow(const ZklEtcdLease *lease, ZklTime took)
{
	return took >= max_time(SNAPSHOT_DELAY, 2 * lease->beat_took);
}

static bool
is_unseen(const ZklEtcdLease *lease, const ZklEtcdLeaseKey *key)
{
	return key->seen != lease->connection;
}

static bool
is_elsewhere(const ZklEtcdLease *lease, const ZklEtcdLeaseKey *key)
{
	return key->lease != lease->lease.id;
}

/* Is it known that there is no key which any_key() is asked for? */
static bool
is_calm(const ZklEtcdLease *lease)
{
	return lease->calm_lease != 0 && lease->calm_lease == lease->lease.id &&
		lease->calm_connection == lease->connection;
}

static bool
find_key(const ZklEtcdLease *lease, ZklEtcdKeyState state,
		 bool (*what) (const ZklEtcdLease *, const ZklEtcdLeaseKey *))
{
	for (int i = 0; i < lease->nused; i++)
	{
		if (lease->keys[i].state == state && what(lease, &lease->keys[i]))
			return true;
	}
	return false;
}

/*
 * Is there a key in this state of which "what" is true? That is asked whenever something happens,
 * and there may be thousands of keys; so that there is none is remembered.
 */
static bool
any_key(const ZklEtcdLease *lease, ZklEtcdKeyState state,
		bool (*what) (const ZklEtcdLease *, const ZklEtcdLeaseKey *))
{
	assert(!is_calm(lease) || !find_key(lease, state, what));
	return !is_calm(lease) && find_key(lease, state, what);
}

static void
note_calm(ZklEtcdLease *lease)
{
	if (any_key(lease, ZKL_ETCD_KEY_HELD, is_unseen) ||
		any_key(lease, ZKL_ETCD_KEY_HELD, is_elsewhere) ||
		any_key(lease, ZKL_ETCD_KEY_WAITING, is_elsewhere))
		return;
	lease->calm_lease = lease->lease.id;
	lease->calm_connection = lease->connection;
}

static void
use_key(ZklEtcdLease *lease, int key)
{
	if (key >= lease->nused)
		lease->nused = key + 1;
}

/*
 * Changes
 */

static void
end_session(ZklEtcdLease *lease, ZklEtcdOver why)
{
	assert(why != ZKL_ETCD_OVER_NOT && lease->over == ZKL_ETCD_OVER_NOT);

	lease->over = why;
	lease->member_created = 0;
	lease->member_modified = 0;
	lease->deadline = 0;
	memset(&lease->lease, 0, sizeof(lease->lease));
	memset(&lease->next, 0, sizeof(lease->next));
	lease->renewal = 0;
	lease->read_term = 0;
	lease->spent = false;
	memset(lease->keys, 0, (size_t) lease->nkeys * sizeof(lease->keys[0]));
	lease->nused = 0;
	lease->news |= ZKL_ETCD_NEWS_OVER;
}

/* The lease will not be renewed: the next one takes its place, "delay" from now. */
static void
spend(ZklEtcdLease *lease, ZklTime now, ZklTime delay)
{
	assert(in_session(lease));
	if (!lease->spent)
	{
		lease->spent = true;
		lease->replace_at = now + delay;
	}
	lease->renewal = 0;
}

/*
 * All servers see a change of leader at about the same time, when the new one is
 * busiest. So each begins at another moment, within 2 s or a quarter of what is left.
 */
static ZklTime
share_of_herd(const ZklEtcdLease *lease, ZklTime now)
{
	ZklTime		spread = min_time(ZKL_MS(2000), (lease->deadline - now) / 4);

	return spread > 0 ? (ZklTime) ((uint64_t) lease->lease.id % (uint64_t) spread) : 0;
}

/* The member is on the next lease: that is the lease from now on. */
static void
adopt_next(ZklEtcdLease *lease)
{
	assert(lease->next.id != 0 && lease->next.good_until != 0);

	lease->lease = lease->next;
	memset(&lease->next, 0, sizeof(lease->next));
	lease->spent = false;
	lease->renewal = 0;
}

static void
lose(ZklEtcdLease *lease, ZklEtcdLeaseKey *key)
{
	assert(key->state == ZKL_ETCD_KEY_HELD || key->state == ZKL_ETCD_KEY_WAITING);

	key->state = ZKL_ETCD_KEY_LOST;
	lease->news |= ZKL_ETCD_NEWS_LOST;
}

/*
 * The deadline moves here, when all that is held is on the lease. It may have passed
 * meanwhile: that was a lapse, in which nobody could rely on anything. A key that is
 * there after it, with the same create_revision, has been there all the time.
 */
static void
settle(ZklEtcdLease *lease, ZklTime now)
{
	if (!in_session(lease) || lease->connection == 0 ||
		(!is_sure(lease) && now >= lease->puts_at) ||
		any_key(lease, ZKL_ETCD_KEY_HELD, is_unseen) ||
		any_key(lease, ZKL_ETCD_KEY_HELD, is_elsewhere))
		return;

	if (lease->lease.good_until > lease->deadline && lease->lease.good_until > now)
	{
		lease->deadline = lease->lease.good_until;
		lease->news |= ZKL_ETCD_NEWS_DEADLINE;
	}
}

/* What follows from the time alone. */
static void
advance(ZklEtcdLease *lease, ZklTime now)
{
	/* what was granted too long ago, or in an earlier term, is granted again */
	if (lease->next.id != 0 && lease->step.kind == ZKL_ETCD_NONE &&
		(!in_session(lease) || is_sure(lease)) &&
		(is_near(lease, &lease->next, now) ||
		 (mode_now(lease) == ZKL_ETCD_H && lease->next.term < lease->term)))
		memset(&lease->next, 0, sizeof(lease->next));

	if (!in_session(lease) || lease->spent)
		return;
	if (any_key(lease, ZKL_ETCD_KEY_HELD, is_elsewhere))
	{
		/* else the keys would follow to a lease that is over by then */
		if (is_near(lease, &lease->lease, now))
			spend(lease, now, 0);
	}
	else if (mode_now(lease) == ZKL_ETCD_S1)
	{
		if (now >= lease->beat_at)
			spend(lease, now, 0);
	}
	else if (lease->lease.term == 0 || (now >= lease->lease.good_until && !BROKEN(LIFE)))
		spend(lease, now, 0);
}

/* The step that the facts ask for; with "writing" none that puts. */
static ZklEtcdStepKind
wanted(const ZklEtcdLease *lease, ZklTime now, bool writing)
{
	bool		room = now >= lease->puts_at;
	bool		puts = room && !writing;
	ZklEtcdStepKind grant = lease->read_term == 0 && mode_now(lease) == ZKL_ETCD_H ?
		ZKL_ETCD_READ : ZKL_ETCD_GRANT;

	if (lease->over != ZKL_ETCD_OVER_NOT || lease->connection == 0 ||
		lease->step.kind != ZKL_ETCD_NONE || now < lease->retry_at)
		return ZKL_ETCD_NONE;

	if (!in_session(lease))
	{
		if (!room)
			return ZKL_ETCD_NONE;
		return lease->next.id == 0 ? grant : ZKL_ETCD_CREATE_MEMBER;
	}

	/* first of all, to know what is */
	if (!is_sure(lease) && room)
		return puts ? ZKL_ETCD_BUMP : ZKL_ETCD_NONE;
	if (any_key(lease, ZKL_ETCD_KEY_HELD, is_unseen))
		return ZKL_ETCD_LOOK;

	/* then what the deadline waits for */
	if (lease->renewal != 0)
		return needs_sync(lease) ? ZKL_ETCD_SYNC : ZKL_ETCD_CONFIRM;
	if (!lease->spent && puts && any_key(lease, ZKL_ETCD_KEY_HELD, is_elsewhere))
		return ZKL_ETCD_MOVE_KEYS;
	if (lease->spent && room && now >= lease->replace_at)
	{
		if (lease->next.id == 0)
			return grant;
		return puts ? ZKL_ETCD_MOVE_MEMBER : ZKL_ETCD_NONE;
	}
	if (!lease->spent && mode_now(lease) == ZKL_ETCD_H && now >= lease->beat_at)
		return ZKL_ETCD_KEEPALIVE;

	/* and what it does not wait for */
	if (!lease->spent && puts && any_key(lease, ZKL_ETCD_KEY_WAITING, is_elsewhere))
		return ZKL_ETCD_MOVE_KEYS;
	return ZKL_ETCD_NONE;
}

/*
 * Add keys in this state, of which "what" is true, to the step, in turn; NULL = all.
 */
static void
add_keys(ZklEtcdLease *lease, ZklEtcdLeaseStep *step, ZklEtcdKeyState state,
		 bool (*what) (const ZklEtcdLease *, const ZklEtcdLeaseKey *))
{
	int			begin = lease->turn;

	for (int n = 0; n < lease->nkeys && step->nkeys < lease->chunk; n++)
	{
		int			i = (begin + n) % lease->nkeys;
		const ZklEtcdLeaseKey *key = &lease->keys[i];

		if (key->state != state || (what != NULL && !what(lease, key)))
			continue;
		step->keys[step->nkeys].key = i;
		step->keys[step->nkeys].create_revision = key->create_revision;
		step->nkeys++;
		lease->turn = (i + 1) % lease->nkeys;
	}
}

/*
 * The machine's life
 */

void
zkl_etcd_lease_init(ZklEtcdLease *lease, int seconds, int slew, ZklEtcdLeaseMode mode,
					ZklEtcdLeaseKey *keys, int nkeys)
{
	assert(seconds >= ZKL_ETCD_SECONDS_MIN && seconds <= ZKL_ETCD_SECONDS_MAX);
	assert(nkeys > 0 && keys != NULL);

	memset(lease, 0, sizeof(*lease));
	lease->timeout = ZKL_MS(1000) * seconds;
	lease->epsilon = zkl_epsilon(lease->timeout, slew);
	lease->mode = mode;
	lease->keys = keys;
	lease->nkeys = nkeys;
	lease->over = ZKL_ETCD_OVER_NOT_BEGUN;
	memset(keys, 0, (size_t) nkeys * sizeof(keys[0]));
}

void
zkl_etcd_lease_set_slew(ZklEtcdLease *lease, int slew)
{
	lease->epsilon = zkl_epsilon(lease->timeout, slew);
}

void
zkl_etcd_lease_begin(ZklEtcdLease *lease, uint64_t incarnation)
{
	assert(lease->over != ZKL_ETCD_OVER_NOT && !in_session(lease));
	assert(lease->step.kind == ZKL_ETCD_NONE);

	lease->over = ZKL_ETCD_OVER_NOT;
	lease->incarnation = incarnation;
	/* nothing of this session can have gone back, or come from elsewhere */
	lease->cluster_id = 0;
	lease->revision = 0;
	lease->term = 0;
}

bool
zkl_etcd_lease_attach(ZklEtcdLease *lease, const ZklEtcdLeaseSaved *saved, ZklTime deadline)
{
	assert(lease->over == ZKL_ETCD_OVER_NOT_BEGUN);

	/* without a member nothing can be held */
	if (saved->magic != SAVED_MAGIC || saved->size != sizeof(*saved) ||
		saved->member_created == 0 || saved->lease.id == 0)
		return false;

	lease->over = ZKL_ETCD_OVER_NOT;
	lease->incarnation = saved->incarnation;
	lease->lease = saved->lease;
	/* a grant of unknown outcome is never asked about again */
	if (saved->next.good_until != 0)
	{
		lease->next = saved->next;
		lease->spent = true;
	}
	lease->member_created = saved->member_created;
	lease->member_modified = saved->member_modified;
	lease->cluster_id = saved->cluster_id;
	lease->revision = saved->revision;
	lease->deadline = deadline;
	return true;
}

void
zkl_etcd_lease_save(const ZklEtcdLease *lease, ZklEtcdLeaseSaved *saved)
{
	memset(saved, 0, sizeof(*saved));
	saved->magic = SAVED_MAGIC;
	saved->size = sizeof(*saved);
	saved->incarnation = lease->incarnation;
	saved->lease = lease->lease;
	saved->next = lease->next;
	saved->member_created = lease->member_created;
	saved->member_modified = lease->member_modified;
	saved->cluster_id = lease->cluster_id;
	saved->revision = lease->revision;
}

/*
 * Connections
 */

void
zkl_etcd_lease_connected(ZklEtcdLease *lease, uint32_t connection)
{
	assert(connection > lease->bumped && lease->connection == 0);
	assert(lease->step.kind == ZKL_ETCD_NONE);

	lease->connection = connection;
	lease->term_in_doubt = true;
	lease->chunk = ZKL_ETCD_CHUNK;
}

void
zkl_etcd_lease_disconnected(ZklEtcdLease *lease, ZklTime now)
{
	static const ZklEtcdLeaseAnswer unknown = {.outcome = ZKL_ETCD_UNKNOWN};

	if (lease->step.kind != ZKL_ETCD_NONE)
		zkl_etcd_lease_answered(lease, lease->step.serial, &unknown, now);
	lease->connection = 0;
	lease->renewal = 0;
	lease->read_term = 0;
	lease->retry_at = 0;
}

/*
 * Steps
 */

bool
zkl_etcd_lease_next(ZklEtcdLease *lease, ZklTime now, int64_t fresh, bool writing,
					ZklEtcdLeaseStep *step)
{
	ZklEtcdLeaseStep *s = &lease->step;
	ZklEtcdStepKind kind;
	uint32_t	serial = s->serial + 1;

	assert(fresh > 0 && fresh != lease->lease.id && fresh != lease->next.id);

	advance(lease, now);
	kind = wanted(lease, now, writing);
	if (kind == ZKL_ETCD_NONE)
		return false;

	memset(s, 0, sizeof(*s));
	s->kind = kind;
	s->serial = serial;
	s->lease = lease->lease.id;
	s->create_revision = lease->member_created;
	s->mod_revision = lease->member_modified;
	lease->sent = now;
	lease->floor = lease->revision;

	switch (kind)
	{
		case ZKL_ETCD_GRANT:
			lease->next.id = fresh;
			lease->next.term = 0;
			lease->next.good_until = 0;
			lease->beat_at = now + zkl_etcd_lease_period(lease->timeout, mode_now(lease));
			s->lease = fresh;
			s->seconds = lease->timeout / ZKL_MS(1000);
			break;
		case ZKL_ETCD_CREATE_MEMBER:
		case ZKL_ETCD_MOVE_MEMBER:
			assert(lease->next.good_until != 0);
			s->lease = lease->next.id;
			break;
		case ZKL_ETCD_LOOK:
			add_keys(lease, s, ZKL_ETCD_KEY_HELD, is_unseen);
			break;
		case ZKL_ETCD_MOVE_KEYS:
			add_keys(lease, s, ZKL_ETCD_KEY_HELD, is_elsewhere);
			add_keys(lease, s, ZKL_ETCD_KEY_WAITING, is_elsewhere);
			assert(s->nkeys > 0);
			break;
		case ZKL_ETCD_KEEPALIVE:
			assert(!lease->spent && lease->renewal == 0);
			lease->beat_at = now + zkl_etcd_lease_period(lease->timeout, ZKL_ETCD_H);
			break;
		case ZKL_ETCD_CONFIRM:
			assert(!lease->spent);
			add_keys(lease, s, ZKL_ETCD_KEY_HELD, NULL);
			break;
		case ZKL_ETCD_READ:
		case ZKL_ETCD_BUMP:
		case ZKL_ETCD_SYNC:
		case ZKL_ETCD_NONE:
			break;
	}
	if (BROKEN(FENCE) && (kind == ZKL_ETCD_MOVE_MEMBER || kind == ZKL_ETCD_MOVE_KEYS))
		s->mod_revision = 0;

	*step = *s;
	return true;
}

ZklTime
zkl_etcd_lease_next_at(const ZklEtcdLease *lease, ZklTime now)
{
	ZklTime		at = INT64_MAX;
	ZklTime		times[5];
	int			n = 0;

	if (any_key(lease, ZKL_ETCD_KEY_HELD, is_elsewhere))
		times[n++] = lease->lease.good_until - lease->timeout / 4;
	if (in_session(lease))
		times[n++] = lease->deadline;
	times[n++] = lease->retry_at;
	times[n++] = lease->puts_at;
	times[n++] = lease->spent ? lease->replace_at : lease->beat_at;

	if (wanted(lease, now, false) != ZKL_ETCD_NONE)
		return now;
	for (int i = 0; i < n; i++)
	{
		if (times[i] > now)
			at = min_time(at, times[i]);
	}

	/* bounded, whatever happens */
	return min_time(at, now + lease->timeout / 16);
}

/*
 * Nobody writes so much while a lease lasts: it was restored with --bump-revision, for which
 * etcd recommends ten times as much.
 */
#define LEAP	INT64_C(100000000)

static bool
is_leap(const ZklEtcdLease *lease, int64_t revision)
{
	return lease->revision != 0 && revision - lease->revision > LEAP;
}

/*
 * The header of an answer. Returns whether the session goes on. The terms and the
 * revision of a keepalive's are the answering member's own, from before it asked.
 */
static bool
read_header(ZklEtcdLease *lease, ZklEtcdStepKind kind, const ZklEtcdLeaseAnswer *answer)
{
	if (lease->cluster_id == 0)
		lease->cluster_id = answer->cluster_id;
	if (answer->cluster_id != lease->cluster_id)
	{
		end_session(lease, ZKL_ETCD_OVER_CLUSTER);
		return false;
	}
	if (kind == ZKL_ETCD_KEEPALIVE || kind == ZKL_ETCD_GRANT)
		return true;
	if (answer->revision < lease->floor || is_leap(lease, answer->revision))
	{
		end_session(lease, ZKL_ETCD_OVER_REVISION);
		return false;
	}
	zkl_etcd_lease_showed(lease, answer->revision);
	if (is_put(kind) || kind == ZKL_ETCD_SYNC)
		lease->term_in_doubt = false;
	else if (answer->revision - lease->step_revision >= SNAPSHOT_REVISIONS)
		lease->term_in_doubt = true;
	lease->step_revision = answer->revision;
	if (answer->raft_term > lease->term)
		lease->term = answer->raft_term;
	return true;
}

/*
 * What a read shows of the member. Returns true when it is as we know it. A change of
 * our own is taken over: nothing was ever sent with this mod_revision, so a BUMP that
 * compares it settles the rest.
 */
static bool
read_member(ZklEtcdLease *lease, const ZklEtcdKv *kv)
{
	if (kv->create_revision == 0)
	{
		end_session(lease, ZKL_ETCD_OVER_MEMBER_GONE);
		return false;
	}
	if (kv->create_revision == lease->member_created && kv->lease == lease->lease.id)
	{
		if (kv->mod_revision == lease->member_modified)
			return true;
	}
	else if (kv->create_revision == lease->member_created && lease->next.good_until != 0 &&
			 kv->lease == lease->next.id)
		adopt_next(lease);
	else
	{
		end_session(lease, ZKL_ETCD_OVER_FOREIGN);
		return false;
	}

	lease->member_modified = kv->mod_revision;
	lease->bumped = 0;
	return false;
}

/* What the answer shows of the step's keys. Those that have changed hands meanwhile
 * are passed over. */
static void
read_keys(ZklEtcdLease *lease, const ZklEtcdLeaseStep *step, const ZklEtcdLeaseAnswer *answer)
{
	for (int i = 0; i < step->nkeys; i++)
	{
		int			key = step->keys[i].key;

		if (lease->keys[key].create_revision == step->keys[i].create_revision)
			zkl_etcd_lease_found(lease, key, &answer->keys[i]);
	}
}

static void
granted(ZklEtcdLease *lease, const ZklEtcdLeaseAnswer *answer, ZklTime now)
{
	uint64_t	read_term = lease->read_term;
	ZklTime		stamp = BROKEN(STAMP) ? now : lease->sent;
	ZklTime		timeout = BROKEN(ASKED) ? ZKL_MS(1000) * answer->ttl : lease->timeout;

	lease->read_term = 0;
	if (mode_now(lease) == ZKL_ETCD_H && !BROKEN(TERM))
	{
		/* it cannot fall on one member, so something else answers */
		if (answer->raft_term < read_term)
			lease->distrusted = lease->connection;
		if (answer->raft_term != read_term)
		{
			memset(&lease->next, 0, sizeof(lease->next));
			return;
		}
	}
	lease->next.term = mode_now(lease) == ZKL_ETCD_H ? answer->raft_term : 0;
	lease->next.good_until = stamp + timeout - lease->epsilon;
}

static void
confirmed(ZklEtcdLease *lease, const ZklEtcdLeaseStep *step, const ZklEtcdLeaseAnswer *answer,
		  ZklTime now)
{
	ZklTime		stamp = lease->renewal;

	lease->renewal = 0;
	read_keys(lease, step, answer);
	if (!read_member(lease, &answer->member))
		return;
	/* given up meanwhile */
	if (lease->spent)
		return;

	if (!lease->synced)
	{
		if (is_suddenly_slow(lease, now - stamp))
			lease->term_in_doubt = true;
		lease->beat_took = now - stamp;
	}
	else if (lease->dropped_took != 0)
		lease->beat_took = lease->dropped_took + (now - lease->sent);
	lease->dropped_took = 0;

	if (answer->raft_term > lease->lease.term && !BROKEN(TERM))
		spend(lease, now, share_of_herd(lease, now));
	else if (answer->raft_term < lease->lease.term && !BROKEN(TERM))
	{
		/* a linearizable answer from before: terms cannot be right */
		lease->distrusted = lease->connection;
		spend(lease, now, 0);
	}
	else if (needs_sync(lease))
	{
		/* if the next heartbeat is due, the write follows that one */
		if (now < lease->beat_at)
			lease->renewal = stamp;
	}
	else if (!any_key(lease, ZKL_ETCD_KEY_HELD, is_unseen) &&
			 !any_key(lease, ZKL_ETCD_KEY_HELD, is_elsewhere))
		lease->lease.good_until = max_time(lease->lease.good_until,
										   stamp + lease->timeout - lease->epsilon);
}

static void
done(ZklEtcdLease *lease, const ZklEtcdLeaseStep *step, const ZklEtcdLeaseAnswer *answer,
	 ZklTime now)
{
	switch (step->kind)
	{
		case ZKL_ETCD_READ:
			/* linearizable answers show terms that rise */
			lease->read_term = answer->raft_term;
			if (answer->raft_term == 0 || answer->raft_term < lease->term)
				lease->distrusted = lease->connection;
			break;

		case ZKL_ETCD_GRANT:
			granted(lease, answer, now);
			break;

		case ZKL_ETCD_CREATE_MEMBER:
			if (!answer->succeeded)
			{
				/* a name that is random is taken */
				end_session(lease, ZKL_ETCD_OVER_FOREIGN);
				break;
			}
			lease->member_created = answer->revision;
			lease->member_modified = answer->revision;
			lease->bumped = lease->connection;
			adopt_next(lease);
			lease->news |= ZKL_ETCD_NEWS_BEGAN;
			break;

		case ZKL_ETCD_BUMP:
			if (answer->succeeded)
			{
				lease->member_modified = answer->revision;
				lease->bumped = lease->connection;
			}
			else if (read_member(lease, &answer->member))
			{
				/* its compares would have held */
				end_session(lease, ZKL_ETCD_OVER_FOREIGN);
			}
			break;

		case ZKL_ETCD_LOOK:
			read_keys(lease, step, answer);
			break;

		case ZKL_ETCD_MOVE_MEMBER:
			if (answer->succeeded)
			{
				lease->member_modified = answer->revision;
				adopt_next(lease);
			}
			else
				lease->bumped = 0;
			break;

		case ZKL_ETCD_MOVE_KEYS:
			if (answer->succeeded)
				read_keys(lease, step, answer);
			else
				lease->bumped = 0;
			break;

		case ZKL_ETCD_KEEPALIVE:
			lease->synced = false;
			/* a lease that was given up meanwhile stays so */
			if (lease->spent)
				break;
			if (answer->ttl > 0 && answer->raft_term == 0)
				lease->distrusted = lease->connection;
			if (answer->ttl <= 0 || answer->raft_term == 0 ||
				(now >= lease->lease.good_until && !BROKEN(LIFE)))
				spend(lease, now, 0);
			else if (BROKEN(CONFIRM))
				lease->lease.good_until = lease->sent + lease->timeout - lease->epsilon;
			else if (!lease->term_in_doubt && now >= lease->beat_at && is_suddenly_slow(lease, now - lease->sent))
			{
				/* a CONFIRM could only raise this doubt */
				lease->term_in_doubt = true;
				lease->dropped_took = now - lease->sent;
			}
			else
				lease->renewal = BROKEN(STAMP) ? now : lease->sent;
			break;

		case ZKL_ETCD_CONFIRM:
			confirmed(lease, step, answer, now);
			break;

		case ZKL_ETCD_SYNC:
			lease->synced = true;
			break;

		case ZKL_ETCD_NONE:
			break;
	}
}

/* It was not executed, or we do not know. */
static void
not_done(ZklEtcdLease *lease, const ZklEtcdLeaseStep *step, ZklEtcdOutcome outcome, ZklTime now)
{
	bool		maybe_executed = outcome == ZKL_ETCD_UNKNOWN || outcome == ZKL_ETCD_NOSPACE;

	lease->retry_at = now + pause_after(lease);
	if (outcome == ZKL_ETCD_NOSPACE)
		zkl_etcd_lease_nospace(lease, now);

	switch (step->kind)
	{
		case ZKL_ETCD_GRANT:
			memset(&lease->next, 0, sizeof(lease->next));
			lease->read_term = 0;
			break;

		case ZKL_ETCD_CREATE_MEMBER:
			if (maybe_executed)
				end_session(lease, ZKL_ETCD_OVER_UNSURE);
			else if (outcome == ZKL_ETCD_LEASE_GONE)
				memset(&lease->next, 0, sizeof(lease->next));
			break;

		case ZKL_ETCD_BUMP:

			/*
			 * the compares held, so the member was there, and went with its
			 * lease
			 */
			if (outcome == ZKL_ETCD_LEASE_GONE)
				end_session(lease, ZKL_ETCD_OVER_MEMBER_GONE);
			break;

		case ZKL_ETCD_MOVE_MEMBER:
			if (maybe_executed)
				lease->bumped = 0;
			else if (outcome == ZKL_ETCD_LEASE_GONE)
				memset(&lease->next, 0, sizeof(lease->next));
			break;

		case ZKL_ETCD_MOVE_KEYS:
			if (maybe_executed)
				lease->bumped = 0;
			else if (outcome == ZKL_ETCD_LEASE_GONE)
				spend(lease, now, 0);
			break;

		case ZKL_ETCD_KEEPALIVE:
			if (outcome == ZKL_ETCD_LEASE_GONE)
				spend(lease, now, 0);
			break;

		case ZKL_ETCD_CONFIRM:
		case ZKL_ETCD_SYNC:
			lease->renewal = 0;
			break;

		case ZKL_ETCD_READ:
		case ZKL_ETCD_LOOK:
		case ZKL_ETCD_NONE:
			break;
	}
}

void
zkl_etcd_lease_answered(ZklEtcdLease *lease, uint32_t serial, const ZklEtcdLeaseAnswer *answer,
						ZklTime now)
{
	ZklEtcdLeaseStep step = lease->step;

	if (step.kind == ZKL_ETCD_NONE || step.serial != serial)
		return;
	lease->step.kind = ZKL_ETCD_NONE;

	if (answer->outcome != ZKL_ETCD_DONE)
		not_done(lease, &step, answer->outcome, now);
	else if (read_header(lease, step.kind, answer))
		done(lease, &step, answer, now);
	note_calm(lease);
	settle(lease, now);
}

bool
zkl_etcd_lease_shrink(ZklEtcdLease *lease, uint32_t serial)
{
	if (lease->step.kind == ZKL_ETCD_NONE || lease->step.serial != serial || lease->step.nkeys < 2)
		return false;
	lease->chunk = lease->step.nkeys / 2;
	lease->step.kind = ZKL_ETCD_NONE;
	return true;
}

unsigned int
zkl_etcd_lease_news(ZklEtcdLease *lease)
{
	unsigned int news = lease->news;

	lease->news = 0;
	return news;
}

/*
 * The driver's own writes
 */

void
zkl_etcd_lease_unsure(ZklEtcdLease *lease)
{
	lease->bumped = 0;
}

void
zkl_etcd_lease_replace(ZklEtcdLease *lease, ZklTime now)
{
	if (in_session(lease))
		spend(lease, now, 0);
}

void
zkl_etcd_lease_showed(ZklEtcdLease *lease, int64_t revision)
{
	/* a leap is for the next step to see, which ends the session */
	if (revision > lease->revision && !is_leap(lease, revision))
		lease->revision = revision;
}

void
zkl_etcd_lease_nospace(ZklEtcdLease *lease, ZklTime now)
{
	lease->puts_at = now + pause_puts(lease);
}

bool
zkl_etcd_lease_may_write(const ZklEtcdLease *lease, ZklTime now)
{
	return in_session(lease) && lease->connection != 0 && is_sure(lease) &&
		now >= lease->puts_at && !is_put(lease->step.kind) &&
		!is_put(wanted(lease, now, false));
}

bool
zkl_etcd_lease_is_writing(const ZklEtcdLease *lease)
{
	return is_put(lease->step.kind);
}

/*
 * Keys
 */

void
zkl_etcd_lease_found(ZklEtcdLease *lease, int key, const ZklEtcdKv *kv)
{
	ZklEtcdLeaseKey *k = &lease->keys[key];

	assert(key >= 0 && key < lease->nkeys);

	/* an answer that was given to the session before */
	if (!in_session(lease) || lease->connection == 0)
		return;

	switch (k->state)
	{
		case ZKL_ETCD_KEY_NONE:
			if (kv->create_revision == 0)
				return;
			k->state = ZKL_ETCD_KEY_WAITING;
			k->create_revision = kv->create_revision;
			use_key(lease, key);
			break;

		case ZKL_ETCD_KEY_WAITING:
		case ZKL_ETCD_KEY_HELD:
			if (kv->create_revision != k->create_revision)
			{
				lose(lease, k);
				return;
			}
			break;

		case ZKL_ETCD_KEY_LEAVING:
		case ZKL_ETCD_KEY_LOST:
			return;
	}
	k->lease = BROKEN(KV_LEASE) ? lease->lease.id : kv->lease;
	k->seen = lease->connection;
	if (is_elsewhere(lease, k))
		lease->calm_lease = 0;
}

void
zkl_etcd_lease_adopt(ZklEtcdLease *lease, int key, int64_t create_revision, bool held)
{
	ZklEtcdLeaseKey *k = &lease->keys[key];

	assert(key >= 0 && key < lease->nkeys && k->state == ZKL_ETCD_KEY_NONE);
	assert(in_session(lease) && create_revision > 0);

	k->state = held ? ZKL_ETCD_KEY_HELD : ZKL_ETCD_KEY_WAITING;
	k->create_revision = create_revision;
	k->lease = 0;
	k->seen = 0;
	lease->calm_lease = 0;
	use_key(lease, key);
}

bool
zkl_etcd_lease_may_hold(const ZklEtcdLease *lease, int key, ZklTime now)
{
	const ZklEtcdLeaseKey *k = &lease->keys[key];

	assert(key >= 0 && key < lease->nkeys);
	return k->state == ZKL_ETCD_KEY_WAITING && lease->connection != 0 &&
		!is_unseen(lease, k) && !is_elsewhere(lease, k) && now < lease->deadline;
}

void
zkl_etcd_lease_hold(ZklEtcdLease *lease, int key, ZklTime now)
{
	assert(zkl_etcd_lease_may_hold(lease, key, now));
	(void) now;
	lease->keys[key].state = ZKL_ETCD_KEY_HELD;
}

void
zkl_etcd_lease_doubt(ZklEtcdLease *lease, int key)
{
	assert(key >= 0 && key < lease->nkeys);
	lease->keys[key].seen = 0;
	lease->calm_lease = 0;
}

void
zkl_etcd_lease_leave(ZklEtcdLease *lease, int key)
{
	assert(key >= 0 && key < lease->nkeys);
	if (lease->keys[key].state != ZKL_ETCD_KEY_NONE)
		lease->keys[key].state = ZKL_ETCD_KEY_LEAVING;
}

void
zkl_etcd_lease_forget(ZklEtcdLease *lease, int key)
{
	assert(key >= 0 && key < lease->nkeys);
	memset(&lease->keys[key], 0, sizeof(lease->keys[key]));
	while (lease->nused > 0 && lease->keys[lease->nused - 1].state == ZKL_ETCD_KEY_NONE)
		lease->nused--;
}
