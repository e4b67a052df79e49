/*-------------------------------------------------------------------------
 *
 * test_etcd_queue.c
 *	  One request's way to its lock in etcd, step by step, and many at random.
 *
 * In the random runs a few servers want one lock from an etcd that is a list of keys here.
 * Requests are executed at once, late or never, answers are lost, events too; sessions
 * end. Writes are answered with NOSPACE, executed or not, and deleted keys return as after a
 * restore. What must hold: nobody holds beside somebody in conflict, or by an orphan; when all is calm
 * everybody who waits gets his turn; and at the end no key is left.
 *
 * The runs also check that a try does not fail because of keys that its own server has given up.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdlib.h>
#include <string.h>

#include "check.h"
#include "etcd/queue.h"

/* ------------------------------------------------------------------------
 * Step by step
 * ------------------------------------------------------------------------
 */

static ZklEtcdQueue q;

static void
begin(ZklMode mode, int permits, bool try)
{
	zkl_etcd_queue_init(&q, mode, permits, try);
}

static void
send_it(ZklEtcdWanted what, const char *text)
{
	CHECK(zkl_etcd_queue_wanted(&q) == what, "%s", text);
	zkl_etcd_queue_sent(&q, what);
}

static const ZklEtcdContender writer = {.created = 5, .key = "w"};
static const ZklEtcdContender reader = {.created = 6, .reads = true, .key = "r"};

static void
test_alone(void)
{
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	CHECK(!zkl_etcd_queue_settle(&q, true), "nothing is granted without a key");
	send_it(ZKL_ETCD_WANT_CREATE, "first it wants a key");
	CHECK(zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_NOTHING, "one thing at a time");
	zkl_etcd_queue_created(&q, 7, true);
	CHECK(zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_NOTHING, "alone: no look is needed");
	CHECK(!zkl_etcd_queue_settle(&q, false), "not before the lease is proven");
	CHECK(zkl_etcd_queue_settle(&q, true), "then it is granted");
	CHECK(!zkl_etcd_queue_settle(&q, true), "once");
	zkl_etcd_queue_leave(&q);
	send_it(ZKL_ETCD_WANT_DELETE, "and leaves by a deletion");
	zkl_etcd_queue_unknown(&q);
	send_it(ZKL_ETCD_WANT_DELETE, "that is repeated");
	zkl_etcd_queue_deleted(&q);
	CHECK(q.state == ZKL_ETCD_ENDED, "and ends");
}

/* Queue a request with revision 7, whose read shows this key ahead, or none. */
static void
queue_behind(ZklMode mode, bool try, const ZklEtcdContender *ahead)
{
	begin(mode, 1, try);
	q.looked = true;
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 7, 7, ahead, ahead != NULL);
	zkl_etcd_queue_saw_all(&q);
}

static void
test_forget_reads(void)
{
	static const ZklMode modes[] = {ZKL_MODE_EXCLUSIVE, ZKL_MODE_READ, ZKL_MODE_WRITE, ZKL_MODE_PERMIT};
	ZklEtcdQueue holder = {0};

	for (int i = 0; i < 8; i++)
	{
		queue_behind(modes[i / 2], i % 2, NULL);
		zkl_etcd_queue_forget_reads(&q);
		send_it(ZKL_ETCD_WANT_LOOK, "a request that was first reads again at the next member");
		zkl_etcd_queue_looked(&q, 8, 7, &writer, 1);
		CHECK(!zkl_etcd_queue_settle(&q, true), "mode %d, try %d: it respects a holder there", modes[i / 2], i % 2);
	}

	zkl_etcd_queue_adopt(&holder, ZKL_MODE_EXCLUSIVE, 0, false, true, writer.created);
	zkl_etcd_queue_leave(&holder);
	queue_behind(ZKL_MODE_EXCLUSIVE, false, &writer);
	zkl_etcd_queue_forget_reads(&q);
	CHECK(!zkl_etcd_queue_handed_over(&q, 9) && !zkl_etcd_queue_succeed(&q, &holder), "an old predecessor permits no handover");
	queue_behind(ZKL_MODE_EXCLUSIVE, false, &writer);
	zkl_etcd_queue_forget_reads(&holder);
	CHECK(!zkl_etcd_queue_succeed(&q, &holder), "a turn from an earlier connection is not passed on");

	begin(ZKL_MODE_READ, 0, false);
	zkl_etcd_queue_share(&q, 7);
	zkl_etcd_queue_forget_reads(&q);
	CHECK(q.first, "a read lock on the key of a write lock stays first");
}

static void
test_waiting(void)
{
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	send_it(ZKL_ETCD_WANT_CREATE, "a key");
	zkl_etcd_queue_created(&q, 7, false);
	send_it(ZKL_ETCD_WANT_LOOK, "not alone: a look");
	zkl_etcd_queue_stir(&q);
	zkl_etcd_queue_looked(&q, 8, 7, &writer, 1);
	CHECK(zkl_etcd_queue_waits(&q) && strcmp(q.pred, "w") == 0 && q.looked_at == 8, "it waits for the one ahead");
	send_it(ZKL_ETCD_WANT_LOOK, "what was stirred during a look is looked at again");
	zkl_etcd_queue_looked(&q, 9, 7, NULL, 0);
	CHECK(!zkl_etcd_queue_waits(&q) && zkl_etcd_queue_settle(&q, true), "nobody ahead: granted");
	zkl_etcd_queue_vanished(&q);
	CHECK(q.state == ZKL_ETCD_ENDED && q.fault == ZKL_ETCD_VANISHED, "what vanishes is lost");

	/* it vanishes while it waits: another one, at the end of the queue */
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_vanished(&q);
	send_it(ZKL_ETCD_WANT_CREATE, "a key that vanished in the queue is made anew, whatever is under way");
}

/* Queue a request behind these keys, by a look at revision 8. */
static void
wait_behind(ZklMode mode, const ZklEtcdContender *others, int n)
{
	begin(mode, 1, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 7, others, n);
}

static void
test_handover(void)
{
	const ZklEtcdContender both[] = {writer, reader};
	uint32_t	turn;

	wait_behind(ZKL_MODE_EXCLUSIVE, &writer, 1);
	CHECK(!zkl_etcd_queue_handed_over(&q, 9), "no handover after a truncated look");
	zkl_etcd_queue_saw_all(&q);
	CHECK(!zkl_etcd_queue_handed_over(&q, 8), "none by an old deletion of the predecessor's name");
	zkl_etcd_queue_stir(&q);
	send_it(ZKL_ETCD_WANT_LOOK, "the deletion's own event causes a look");
	turn = q.turn;
	CHECK(zkl_etcd_queue_handed_over(&q, 9) && zkl_etcd_queue_settle(&q, true), "a handover grants without that look");
	CHECK(q.turn != turn, "its answer is ignored");
	CHECK(!zkl_etcd_queue_handed_over(&q, 9), "a repeated handover changes nothing");

	wait_behind(ZKL_MODE_EXCLUSIVE, both, 2);
	zkl_etcd_queue_saw_all(&q);
	CHECK(!zkl_etcd_queue_handed_over(&q, 9), "no handover with two keys ahead");

	wait_behind(ZKL_MODE_PERMIT, &writer, 1);
	zkl_etcd_queue_saw_all(&q);
	CHECK(!zkl_etcd_queue_handed_over(&q, 9), "none to a permit");

	wait_behind(ZKL_MODE_EXCLUSIVE, &writer, 1);
	zkl_etcd_queue_saw_all(&q);
	zkl_etcd_queue_vanished(&q);
	CHECK(!zkl_etcd_queue_handed_over(&q, 9), "none after the request's key has gone");
}

static void
test_unknown(void)
{
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_unknown(&q);
	CHECK(zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_NOTHING, "an_unknown_create_is_looked_for_before_the_fence: it is not");
	zkl_etcd_queue_fenced(&q);
	send_it(ZKL_ETCD_WANT_LOOK, "behind it, it is");
	zkl_etcd_queue_looked(&q, 9, 0, &writer, 1);
	send_it(ZKL_ETCD_WANT_CREATE, "absent for good: again");
	zkl_etcd_queue_unknown(&q);
	zkl_etcd_queue_fenced(&q);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 12, 11, &writer, 1);
	CHECK(q.state == ZKL_ETCD_QUEUED && zkl_etcd_queue_waits(&q), "there: it stands in the queue");

	/* nobody wants it any more, and nobody knows whether there is a key */
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_leave(&q);
	zkl_etcd_queue_unknown(&q);
	CHECK(q.state == ZKL_ETCD_LEAVING && zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_NOTHING, "a_key_left_by_a_create_that_was_given_up: it is waited for");
	zkl_etcd_queue_fenced(&q);
	send_it(ZKL_ETCD_WANT_LOOK, "looked for");
	zkl_etcd_queue_looked(&q, 12, 11, NULL, 0);
	send_it(ZKL_ETCD_WANT_DELETE, "and deleted");
}

static void
test_nospace(void)
{
	for (int64_t created = 0; created <= 11; created += 11)
	{
		begin(ZKL_MODE_READ, 0, false);
		zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
		zkl_etcd_queue_nospace(&q);
		CHECK(q.fault == ZKL_ETCD_REFUSED, "NOSPACE fails the request at once");
		send_it(ZKL_ETCD_WANT_LOOK, "it looks for its key without a fence");
		zkl_etcd_queue_looked(&q, 12, created, NULL, 0);
		if (created != 0)
		{
			send_it(ZKL_ETCD_WANT_DELETE, "the creation was executed: the key is deleted");
			zkl_etcd_queue_nospace(&q);
			send_it(ZKL_ETCD_WANT_DELETE, "a deletion is repeated after NOSPACE");
			zkl_etcd_queue_deleted(&q);
		}
		CHECK(q.state == ZKL_ETCD_ENDED, "it ends when no key is left");
	}
}

static void
test_orphans(void)
{
	begin(ZKL_MODE_WRITE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_found_orphan(&q, 5);
	CHECK(!zkl_etcd_queue_settle(&q, true) && q.created == 5, "a key that the creation finds is not adopted");
	send_it(ZKL_ETCD_WANT_DELETE, "it is deleted");
	zkl_etcd_queue_deleted(&q);
	send_it(ZKL_ETCD_WANT_CREATE, "and the request starts again");

	zkl_etcd_queue_set_floor(&q, 9);
	zkl_etcd_queue_unknown(&q);
	zkl_etcd_queue_fenced(&q);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 12, 9, NULL, 0);
	CHECK(!zkl_etcd_queue_settle(&q, true), "a key that is older than the creation is not adopted");
	send_it(ZKL_ETCD_WANT_DELETE, "it is deleted too");
	zkl_etcd_queue_leave(&q);
	zkl_etcd_queue_deleted(&q);
	CHECK(q.state == ZKL_ETCD_ENDED, "a request that was cancelled meanwhile does not start again");
}

static void
test_modes(void)
{
	ZklEtcdContender others[2] = {writer, reader};

	begin(ZKL_MODE_READ, 0, true);
	send_it(ZKL_ETCD_WANT_LOOK, "a try looks first");
	zkl_etcd_queue_looked(&q, 8, 0, &reader, 1);
	CHECK(zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_CREATE, "readers are not in a reader's way");
	begin(ZKL_MODE_READ, 0, true);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 0, others, 2);
	CHECK(q.state == ZKL_ETCD_ENDED && q.fault == ZKL_ETCD_BUSY, "a writer is");

	/* who waits for a reader, and does not read, keeps others from reading */
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	others[0].unread = others[1].unread = true;
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 7, others, 2);
	send_it(ZKL_ETCD_WANT_LOOK, "a look at keys does not tell who reads: there is another one");
	zkl_etcd_queue_looked(&q, 8, 7, &reader, 1);
	CHECK(zkl_etcd_queue_waits(&q) && q.behind_reader, "an_exclusive_request_behind_a_reader: it knows");
	zkl_etcd_queue_stir(&q);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 9, 7, others, 2);
	CHECK(zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_NOTHING && q.behind_reader, "and goes on to know of the same one");
	others[0] = writer;
	others[1] = reader;

	begin(ZKL_MODE_PERMIT, 2, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 7, others, 2);
	CHECK(zkl_etcd_queue_waits(&q) && q.pred[0] == '\0', "two of two permits are taken: it waits for any");
	zkl_etcd_queue_stir(&q);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 9, 7, others, 1);
	CHECK(zkl_etcd_queue_settle(&q, true), "one of two: granted");
}

/* What a look has to show. */
static void
test_limits(void)
{
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	CHECK_INT(zkl_etcd_queue_limit(&q), 0, "without a key all that there is is of interest");
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	CHECK_INT(zkl_etcd_queue_limit(&q), 1, "who waits alone for all wants to see the nearest one");
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 7, &writer, 1);
	zkl_etcd_queue_counted(&q, 100);
	CHECK(q.ahead == 100 && strcmp(q.pred, "w") == 0, "and is told how many there are");
	zkl_etcd_queue_stir(&q);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 9, 7, NULL, 0);
	zkl_etcd_queue_counted(&q, 100);
	CHECK(q.ahead == 0 && q.first, "those who are counted and not there are nobody");

	begin(ZKL_MODE_PERMIT, 3, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	CHECK_INT(zkl_etcd_queue_limit(&q), 3, "who wants one of three permits wants to see three");

	begin(ZKL_MODE_READ, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	CHECK_INT(zkl_etcd_queue_limit(&q), 0, "a_reader_takes_a_reader_before_it_for_the_only_one: it looks at all");

	begin(ZKL_MODE_EXCLUSIVE, 0, true);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 6, 0, NULL, 0);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	CHECK_INT(zkl_etcd_queue_limit(&q), 0, "a_try_takes_one_that_leaves_for_the_only_one: it looks at all");
}

static void
test_downgrade(void)
{
	/* the read lock */
	begin(ZKL_MODE_READ, 0, false);
	zkl_etcd_queue_share(&q, 5);
	q.shared = true;
	CHECK(!zkl_etcd_queue_settle(&q, true), "beside a write lock its key is looked at first");
	send_it(ZKL_ETCD_WANT_LOOK, "it is wanted");
	zkl_etcd_queue_looked(&q, 8, 5, NULL, 0);
	CHECK(zkl_etcd_queue_settle(&q, true), "there: held by the same key");
	zkl_etcd_queue_leave(&q);
	CHECK(q.state == ZKL_ETCD_ENDED, "which_is_not_deleted_by_the_first_who_leaves");

	begin(ZKL_MODE_READ, 0, false);
	zkl_etcd_queue_share(&q, 5);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 0, NULL, 0);
	CHECK(q.state == ZKL_ETCD_ENDED && q.fault == ZKL_ETCD_NO_WRITER, "gone: there is nothing to have");

	/* the write lock, given back first */
	begin(ZKL_MODE_WRITE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 5, true);
	(void) zkl_etcd_queue_settle(&q, true);
	q.shared = true;
	zkl_etcd_queue_leave(&q);
	send_it(ZKL_ETCD_WANT_DOWNGRADE, "the write lock leaves by saying that the key reads");
	zkl_etcd_queue_downgraded(&q);
	CHECK(q.state == ZKL_ETCD_ENDED, "and the key stays");

	/*
	 * a read lock that was given back while no worker was there, before the
	 * writer is known
	 */
	begin(ZKL_MODE_READ, 0, false);
	zkl_etcd_queue_adopt(&q, ZKL_MODE_READ, 0, false, true, 5);
	zkl_etcd_queue_leave(&q);
	zkl_etcd_queue_shared(&q);
	CHECK(q.state == ZKL_ETCD_ENDED && zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_NOTHING,
		  "a_read_lock_that_leaves_does_not_say_of_a_writers_key_that_it_reads");
}

/* One that holds, and leaves; of this create_revision. */
static ZklEtcdQueue
leaving(ZklMode mode, int64_t created)
{
	ZklEtcdQueue one = {0};

	zkl_etcd_queue_init(&one, mode, 2, false);
	zkl_etcd_queue_sent(&one, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&one, created, true);
	(void) zkl_etcd_queue_settle(&one, true);
	zkl_etcd_queue_leave(&one);
	return one;
}

/* Would q have its turn? */
static bool
succeeds(const ZklEtcdQueue *one)
{
	ZklEtcdQueue next = q;
	ZklEtcdQueue before = *one;

	if (!zkl_etcd_queue_succeed(&next, &before))
		return false;
	next = q;
	CHECK(!zkl_etcd_queue_succeed(&next, &before), "two_who_waited_for_one_key: one has his turn");
	return true;
}

/* Of one server's requests: who has his turn when one leaves? */
static void
test_next(void)
{
	ZklEtcdQueue one = leaving(ZKL_MODE_EXCLUSIVE, writer.created);
	ZklEtcdQueue other = leaving(ZKL_MODE_EXCLUSIVE, writer.created - 1);

	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	CHECK(!succeeds(&one), "before it has looked nobody knows whom it waits for");
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 7, &writer, 1);
	CHECK(succeeds(&one), "who waits for the first one is the next");
	one.shared = true;
	CHECK(!succeeds(&one), "a_key_that_serves_another_request_too: that one holds on");
	one.shared = false;
	one.state = ZKL_ETCD_GRANTED;
	CHECK(!succeeds(&one), "nor has anybody his turn before it leaves");
	one.state = ZKL_ETCD_LEAVING;
	CHECK(!succeeds(&other), "and nobody else's");
	one.first = false;
	CHECK(!succeeds(&one), "one_that_leaves_the_middle_of_the_queue: others are before it");
	one = leaving(ZKL_MODE_READ, writer.created);
	CHECK(!succeeds(&one), "one_reader_of_several_leaves: others may read on");
	one = leaving(ZKL_MODE_PERMIT, writer.created);
	CHECK(!succeeds(&one), "nor is a permit the only one");

	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 7, false);
	zkl_etcd_queue_follow(&q, &writer, 3);
	one = leaving(ZKL_MODE_EXCLUSIVE, writer.created);
	CHECK(zkl_etcd_queue_waits(&q) && q.ahead == 3 && zkl_etcd_queue_wanted(&q) == ZKL_ETCD_WANT_NOTHING,
		  "who knows of one ahead waits without a look");
	CHECK(!succeeds(&one), "one_who_has_not_looked: others may be between");
	zkl_etcd_queue_stir(&q);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&q, 8, 7, &writer, 1);
	CHECK(succeeds(&one), "a look tells that nobody is");

	zkl_etcd_queue_vanished(&q);
	zkl_etcd_queue_sent(&q, ZKL_ETCD_WANT_CREATE);
	zkl_etcd_queue_created(&q, 9, false);
	CHECK(!succeeds(&one), "a_waiter_whose_key_was_made_anew: others may be between");
}

static void
test_given_up(void)
{
	begin(ZKL_MODE_EXCLUSIVE, 0, false);
	send_it(ZKL_ETCD_WANT_CREATE, "a key is wanted");
	zkl_etcd_queue_unknown(&q);
	CHECK(!zkl_etcd_queue_has_given_up(&q, 7, 5), "a request without a reply can own a new key");
	CHECK(zkl_etcd_queue_has_given_up(&q, 5, 5), "but not one that an earlier reply has shown");
	zkl_etcd_queue_leave(&q);
	CHECK(zkl_etcd_queue_has_given_up(&q, 7, 5), "it gives the key up without knowing it");

	/*
	 * After a restart of the worker, neither user of a shared key may know
	 * it.
	 */
	zkl_etcd_queue_adopt(&q, ZKL_MODE_WRITE, 0, false, false, 0);
	zkl_etcd_queue_shared(&q);
	zkl_etcd_queue_leave(&q);
	CHECK(!zkl_etcd_queue_has_given_up(&q, 7, 7), "a shared key can serve the other request");
}

/* ------------------------------------------------------------------------
 * At random
 * ------------------------------------------------------------------------
 */

#define SERVERS		3
#define SLOTS		5
#define KEYS		(SERVERS * SLOTS)
#define PENDING		64
#define PERMITS		2

typedef struct Key
{
	int64_t		created;		/* 0 = not there */
	bool		reads;
	bool		orphan;			/* restored: no request owns it */
} Key;

typedef struct SimSlot
{
	bool		used;
	int			key;			/* whose name it has, -1 = none */
	int64_t		began_at;		/* the revision at its start */
	ZklEtcdQueue queue;
} SimSlot;

typedef struct Pending
{
	bool		used;
	bool		executed;
	bool		lost;			/* nobody waits for its answer any more */
	int			server;
	int			slot;
	uint32_t	turn;
	int			fence;
	ZklEtcdWanted what;
	int			key;
	int64_t		compare;
	int			limit;			/* LOOK: of those ahead, the nearest; 0 = all */
	bool		yes;
	/* an answer */
	int64_t		created;
	int			n;
	int64_t		revision;
	ZklEtcdContender others[KEYS];
	char		names[KEYS][12];
	bool		orphans[KEYS];	/* by key */
} Pending;

static uint64_t seed;
static int64_t revision;
static Key	keys[KEYS];
static Key	deleted[KEYS];		/* the last deleted key of each name */
static int64_t shown[SERVERS];	/* the highest revision in an answer */
static int64_t shown_key[KEYS]; /* Place.created */
static SimSlot slots[SERVERS][SLOTS];
static int	fence[SERVERS];
static bool unfenced[SERVERS];	/* something is unknown */
static Pending pending[PENDING];
static ZklMode lock_mode;		/* PERMIT, or any of the others */
static bool calm;
static const char *violation;
static int	ngranted;
static int	nnospace;			/* creations executed, then answered with
								 * NOSPACE */
static int	ncollisions;		/* creations that met an orphan */
static int	nnext;				/* had the lock by the one before leaving */
static int	nshown;				/* saw who was ahead by their creation */
static int	nunanswered;		/* keys that a try disregarded, and that their
								 * request did not know */
static int	nfollow;			/* waited without a look at first */

static int
draw(int n)
{
	return (int) (check_random(&seed) % (uint64_t) n);
}

static bool
chance(int percent)
{
	return draw(100) < percent;
}

static bool
is_shared(int server, int key)
{
	int			n = 0;

	for (int i = 0; i < SLOTS; i++)
		n += slots[server][i].used && slots[server][i].key == key;
	return n > 1;
}

static void
note_sharing(int server)
{
	for (int i = 0; i < SLOTS; i++)
		if (slots[server][i].used && slots[server][i].key >= 0)
			slots[server][i].queue.shared = is_shared(server, slots[server][i].key);
}

/* What the coordinator does when a machine has moved. */
static void
tell(int server, int i)
{
	SimSlot    *slot = &slots[server][i];

	if (!slot->used)
		return;
	if (zkl_etcd_queue_settle(&slot->queue, chance(calm ? 100 : 80)))
		ngranted++;
	if (slot->queue.state == ZKL_ETCD_NEW && slot->queue.under_way == ZKL_ETCD_WANT_NOTHING)
		slot->key = -1;
	if (slot->queue.state == ZKL_ETCD_ENDED)
	{
		slot->used = false;
		slot->key = -1;
	}
	note_sharing(server);
	for (int j = 0; j < SLOTS; j++)
		if (slots[server][j].used && zkl_etcd_queue_succeed(&slot->queue, &slots[server][j].queue))
		{
			nnext++;
			tell(server, i);
		}
}

/* The slot is not wanted any more, which others may have waited for. */
static void
leave(int server, int i)
{
	zkl_etcd_queue_leave(&slots[server][i].queue);
	for (int j = 0; j < SLOTS; j++)
		if (chance(80))
			tell(server, j);
	tell(server, i);
}

static void
check_exclusion(void)
{
	for (int a = 0; a < KEYS; a++)
	{
		const SimSlot *x = &slots[a / SLOTS][a % SLOTS];
		int			beside = 0;

		if (!x->used || x->queue.state != ZKL_ETCD_GRANTED)
			continue;
		for (int b = 0; b < KEYS; b++)
		{
			const SimSlot *y = &slots[b / SLOTS][b % SLOTS];

			if (a == b || !y->used || y->queue.state != ZKL_ETCD_GRANTED || y->key == x->key)
				continue;
			if (x->queue.mode != ZKL_MODE_READ || y->queue.mode != ZKL_MODE_READ)
				beside++;
		}
		if (beside >= (lock_mode == ZKL_MODE_PERMIT ? PERMITS : 1))
			violation = "two hold in conflict";
		if (keys[x->key].created != x->queue.created)
			violation = "one holds without its key";
		else if (keys[x->key].orphan)
			violation = "one holds by an orphan";
	}
}

static bool
free_key(int key)
{
	for (int i = 0; i < SLOTS; i++)
		if (slots[key / SLOTS][i].used && slots[key / SLOTS][i].key == key)
			return false;
	return true;
}

static void
stir_waiting(int key)
{
	char		name[12];

	snprintf(name, sizeof(name), "%d", key);
	for (int s = 0; s < KEYS; s++)
	{
		SimSlot    *slot = &slots[s / SLOTS][s % SLOTS];

		if (slot->used && zkl_etcd_queue_waits(&slot->queue) &&
			(slot->queue.pred[0] == '\0' || strcmp(slot->queue.pred, name) == 0) &&
			(calm || chance(90)))
			zkl_etcd_queue_stir(&slot->queue);
	}
}

static int
nearest_first(const void *a, const void *b)
{
	int64_t		x = ((const ZklEtcdContender *) a)->created;
	int64_t		y = ((const ZklEtcdContender *) b)->created;

	return x < y ? 1 : x > y ? -1 : 0;
}

/* All other keys that are there, or those before this one. */
static void
show_queue(Pending *p)
{
	for (int k = 0; k < KEYS; k++)
	{
		if (keys[k].created == 0 || k == p->key || (p->limit > 0 && keys[k].created >= p->compare))
			continue;
		snprintf(p->names[p->n], sizeof(p->names[0]), "%d", k);
		p->others[p->n].created = keys[k].created;
		p->others[p->n].reads = keys[k].reads;
		p->others[p->n].key = p->names[p->n];
		p->orphans[k] = keys[k].orphan;
		p->n++;
	}
}

/* etcd does it. */
static void
execute(Pending *p)
{
	Key		   *key = &keys[p->key < 0 ? 0 : p->key];

	p->executed = true;
	if ((p->what == ZKL_ETCD_WANT_CREATE || p->what == ZKL_ETCD_WANT_DOWNGRADE) &&
		p->fence != fence[p->server])
	{
		p->yes = false;
		p->n = -1;				/* the fence says no */
		return;
	}
	p->n = 0;
	switch (p->what)
	{
		case ZKL_ETCD_WANT_CREATE:
			p->yes = key->created == 0;
			if (!p->yes)
			{
				p->created = key->created;
				ncollisions++;
				break;
			}
			key->orphan = false;
			show_queue(p);
			key->created = ++revision;
			key->reads = slots[p->server][p->slot].queue.mode == ZKL_MODE_READ;
			p->created = key->created;
			break;
		case ZKL_ETCD_WANT_DELETE:
			p->yes = key->created == p->compare;
			if (!p->yes)
				break;
			deleted[p->key] = *key;
			key->created = 0;
			p->revision = ++revision;
			stir_waiting(p->key);
			break;
		case ZKL_ETCD_WANT_DOWNGRADE:
			p->yes = key->created == p->compare;
			if (!p->yes)
				break;
			key->reads = true;
			revision++;
			stir_waiting(p->key);
			break;
		case ZKL_ETCD_WANT_LOOK:
			p->created = p->key >= 0 ? key->created : 0;
			p->revision = revision;
			show_queue(p);
			if (p->limit > 0)
			{
				qsort(p->others, (size_t) p->n, sizeof(p->others[0]), nearest_first);
				p->n = p->n < p->limit ? p->n : p->limit;
			}
			break;
		case ZKL_ETCD_WANT_NOTHING:
			break;
	}
}

static bool
writes_under_way(int server)
{
	for (int i = 0; i < PENDING; i++)
		if (pending[i].used && !pending[i].lost && pending[i].server == server &&
			pending[i].what != ZKL_ETCD_WANT_LOOK)
			return true;
	return false;
}

/* Of those of the server's that are ahead, wait for one without a look. */
static void
follow(int server, SimSlot *slot, int ahead)
{
	const SimSlot *other = &slots[server][draw(SLOTS)];
	char		name[12];
	ZklEtcdContender pred = {.key = name};

	if (slot->queue.state != ZKL_ETCD_QUEUED || slot->queue.first || ahead == 0 || !other->used ||
		(other->queue.state != ZKL_ETCD_QUEUED && other->queue.state != ZKL_ETCD_GRANTED) ||
		other->queue.created >= slot->queue.created || lock_mode == ZKL_MODE_PERMIT ||
		(slot->queue.mode == ZKL_MODE_READ && other->queue.mode == ZKL_MODE_READ) || slot->queue.try)
		return;
	snprintf(name, sizeof(name), "%d", other->key);
	pred.created = other->queue.created;
	zkl_etcd_queue_follow(&slot->queue, &pred, ahead);
	nfollow++;
}

static void
send_wanted(int server, int i)
{
	SimSlot    *slot = &slots[server][i];
	ZklEtcdWanted what;
	int			p = 0;

	if (!slot->used || (what = zkl_etcd_queue_wanted(&slot->queue)) == ZKL_ETCD_WANT_NOTHING)
		return;
	if (what != ZKL_ETCD_WANT_LOOK && writes_under_way(server))
		return;
	if ((what == ZKL_ETCD_WANT_CREATE || what == ZKL_ETCD_WANT_DOWNGRADE) && unfenced[server])
		return;
	while (p < PENDING && pending[p].used)
		p++;
	if (p == PENDING)
		return;
	if (what == ZKL_ETCD_WANT_CREATE && slot->key < 0)
	{
		for (int k = server * SLOTS; k < (server + 1) * SLOTS && slot->key < 0; k++)
			if (free_key(k))
				slot->key = k;
		if (slot->key < 0)
			return;
	}
	memset(&pending[p], 0, sizeof(pending[p]));
	pending[p].used = true;
	pending[p].server = server;
	pending[p].slot = i;
	pending[p].turn = slot->queue.turn;
	pending[p].fence = fence[server];
	pending[p].what = what;
	pending[p].key = slot->key;
	pending[p].compare = slot->queue.created;
	/* more may be shown than has to be */
	pending[p].limit = what == ZKL_ETCD_WANT_LOOK && chance(80) ? zkl_etcd_queue_limit(&slot->queue) : 0;
	if (what == ZKL_ETCD_WANT_CREATE)
		zkl_etcd_queue_set_floor(&slot->queue, shown[server]);
	zkl_etcd_queue_sent(&slot->queue, what);
}

/* The creation's answer tells who is ahead. */
static void
show(SimSlot *slot, const Pending *p)
{
	if (zkl_etcd_queue_wanted(&slot->queue) != ZKL_ETCD_WANT_LOOK || slot->queue.try)
		return;
	zkl_etcd_queue_sent(&slot->queue, ZKL_ETCD_WANT_LOOK);
	zkl_etcd_queue_looked(&slot->queue, p->created, p->created, p->others, p->n);
	nshown++;
}

/* The first request that has this key's name, as in etcd_user_of(), or NULL. */
static const ZklEtcdQueue *
user_of(int key)
{
	for (int i = 0; i < SLOTS; i++)
		if (slots[key / SLOTS][i].used && slots[key / SLOTS][i].key == key)
			return &slots[key / SLOTS][i].queue;
	return NULL;
}

/* Does a request still want this key? Unlike a worker, the simulation knows when each one began. */
static bool
is_wanted(int key, int64_t created)
{
	for (int i = 0; i < SLOTS; i++)
	{
		const SimSlot *slot = &slots[key / SLOTS][i];

		if (slot->used && slot->key == key && slot->queue.state != ZKL_ETCD_LEAVING &&
			(slot->queue.created != 0 ? slot->queue.created == created : created > slot->began_at))
			return true;
	}
	return false;
}

/* Reports a look as take_look() does: a try disregards the keys that its server has given up. */
static void
take_look(SimSlot *slot, const Pending *p)
{
	ZklEtcdContender others[KEYS];
	bool		was_leaving = slot->queue.state == ZKL_ETCD_LEAVING;
	int			n = 0;
	int			causes = 0;

	for (int i = 0; i < p->n; i++)
	{
		int			key = (int) strtol(p->others[i].key, NULL, 10);
		const ZklEtcdQueue *user = user_of(key);

		causes += key / SLOTS != p->server || p->orphans[key] || is_wanted(key, p->others[i].created);
		if (!slot->queue.try || key / SLOTS != p->server ||
			(user != NULL && !zkl_etcd_queue_has_given_up(user, p->others[i].created, shown_key[key])))
			others[n++] = p->others[i];
		else if (user != NULL && user->created == 0 && user->state == ZKL_ETCD_LEAVING)
			nunanswered++;
	}
	zkl_etcd_queue_looked(&slot->queue, p->revision, p->created, others, n);
	if (!was_leaving && slot->queue.fault == ZKL_ETCD_BUSY && causes < (lock_mode == ZKL_MODE_PERMIT ? PERMITS : 1))
		violation = "a try fails because of keys that its server has given up";
}

static void
take_answer(Pending *p)
{
	SimSlot    *slot = &slots[p->server][p->slot];

	p->used = false;
	if (!slot->used || slot->queue.turn != p->turn)
		return;
	if (p->created > shown[p->server])
		shown[p->server] = p->created;
	if (p->key >= 0 && p->created > shown_key[p->key])
		shown_key[p->key] = p->created;
	if (p->n < 0)
	{
		unfenced[p->server] = true;
		zkl_etcd_queue_not_executed(&slot->queue);
	}
	else
		switch (p->what)
		{
			case ZKL_ETCD_WANT_CREATE:
				if (p->yes)
				{
					zkl_etcd_queue_created(&slot->queue, p->created, p->n == 0);
					if (chance(50))
						show(slot, p);
					else
						follow(p->server, slot, p->n);
				}
				else
					zkl_etcd_queue_found_orphan(&slot->queue, p->created);
				break;
			case ZKL_ETCD_WANT_DELETE:
				zkl_etcd_queue_deleted(&slot->queue);
				break;
			case ZKL_ETCD_WANT_DOWNGRADE:
				zkl_etcd_queue_downgraded(&slot->queue);
				break;
			case ZKL_ETCD_WANT_LOOK:
				take_look(slot, p);
				break;
			case ZKL_ETCD_WANT_NOTHING:
				break;
		}
	tell(p->server, p->slot);
}

/* The connection is lost, for this one call. It may be executed yet. */
static void
lose_answer(Pending *p)
{
	SimSlot    *slot = &slots[p->server][p->slot];

	p->lost = true;
	if (p->what != ZKL_ETCD_WANT_LOOK)
		unfenced[p->server] = true;
	if (slot->used && slot->queue.turn == p->turn)
	{
		zkl_etcd_queue_unknown(&slot->queue);
		tell(p->server, p->slot);
	}
	if (p->executed || p->what == ZKL_ETCD_WANT_LOOK)
		p->used = false;
}

/* A write is answered with NOSPACE, whether it was executed or not. */
static void
answer_nospace(Pending *p)
{
	SimSlot    *slot = &slots[p->server][p->slot];

	p->used = false;
	if (!slot->used || slot->queue.turn != p->turn)
		return;
	nnospace += p->what == ZKL_ETCD_WANT_CREATE && p->yes;
	zkl_etcd_queue_nospace(&slot->queue);
	tell(p->server, p->slot);
}

/*
 * A deleted key returns. A real restore also removes all newer keys, which the lease detects. Here
 * they stay, so the key returns only to an empty queue.
 */
static void
restore_key(int key)
{
	for (int k = 0; k < KEYS; k++)
		if (keys[k].created != 0)
			return;
	if (!free_key(key))
		return;
	keys[key] = deleted[key];
	keys[key].orphan = true;
}

/* The worker's sweep. It is limited to restored keys, so any other key that is left fails the run. */
static void
sweep_key(int key)
{
	if (keys[key].created == 0 || !keys[key].orphan || !free_key(key))
		return;
	keys[key].created = 0;
	revision++;
	stir_waiting(key);
}

static void
move_fence(int server)
{
	if (!unfenced[server] || writes_under_way(server))
		return;
	fence[server] += SERVERS;
	unfenced[server] = false;
	for (int i = 0; i < SLOTS; i++)
		if (slots[server][i].used)
		{
			zkl_etcd_queue_fenced(&slots[server][i].queue);
			tell(server, i);
		}
}

static void
end_session(int server)
{
	fence[server] += SERVERS;
	unfenced[server] = false;
	for (int k = server * SLOTS; k < (server + 1) * SLOTS; k++)
	{
		if (keys[k].created != 0)
			stir_waiting(k);
		keys[k].created = deleted[k].created = 0;
	}
	for (int i = 0; i < PENDING; i++)
		if (pending[i].used && pending[i].server == server)
			pending[i].lost = true;
	for (int i = 0; i < SLOTS; i++)
		if (slots[server][i].used)
		{
			zkl_etcd_queue_session_over(&slots[server][i].queue);
			tell(server, i);
		}
}

static void
begin_request(int server, int i)
{
	static const ZklMode modes[] = {ZKL_MODE_EXCLUSIVE, ZKL_MODE_READ, ZKL_MODE_WRITE};
	SimSlot    *slot = &slots[server][i];
	ZklMode		mode = lock_mode == ZKL_MODE_PERMIT ? ZKL_MODE_PERMIT : modes[draw(3)];

	slot->used = true;
	slot->key = -1;
	slot->began_at = revision;
	zkl_etcd_queue_init(&slot->queue, mode, PERMITS, chance(30));
	if (mode != ZKL_MODE_READ || !chance(50))
		return;
	for (int j = 0; j < SLOTS; j++)
	{
		const SimSlot *other = &slots[server][j];

		if (j != i && other->used && other->queue.mode == ZKL_MODE_WRITE &&
			other->queue.state == ZKL_ETCD_GRANTED && !is_shared(server, other->key))
		{
			slot->key = other->key;
			zkl_etcd_queue_share(&slot->queue, other->queue.created);
			note_sharing(server);
			return;
		}
	}
}

static void
act(void)
{
	int			server = draw(SERVERS);
	int			i = draw(SLOTS);
	SimSlot    *slot = &slots[server][i];
	Pending    *p = &pending[draw(PENDING)];

	if (p->used && !p->executed && chance(p->lost && !calm ? 5 : 60))
		execute(p);
	if (p->used && p->executed && p->lost)
		p->used = false;
	else if (p->used && p->executed && chance(60))
		take_answer(p);
	else if (p->used && !p->lost && !calm && chance(6))
		lose_answer(p);
	else if (p->used && !p->lost && !calm && p->what != ZKL_ETCD_WANT_LOOK && chance(6))
		answer_nospace(p);

	if (!calm && chance(20))
		restore_key(draw(KEYS));
	if (chance(calm ? 10 : 2))
		sweep_key(draw(KEYS));
	send_wanted(server, i);
	if (chance(10))
		move_fence(server);
	if (slot->used && chance(2))
		zkl_etcd_queue_stir(&slot->queue);
	if (slot->used)
		tell(server, i);
	if (!calm && !slot->used && chance(20))
		begin_request(server, i);
	if (!calm && chance(1) && chance(10))
		end_session(server);
	if (slot->used && chance(slot->queue.state == ZKL_ETCD_GRANTED ? 4 : calm ? 0 : 1))
		leave(server, i);
	check_exclusion();
}

static void
run(uint64_t number)
{
	int			left = 0;

	seed = number;
	revision = 10;
	calm = false;
	violation = NULL;
	memset(keys, 0, sizeof(keys));
	memset(deleted, 0, sizeof(deleted));
	memset(shown, 0, sizeof(shown));
	memset(shown_key, 0, sizeof(shown_key));
	memset(slots, 0, sizeof(slots));
	memset(pending, 0, sizeof(pending));
	for (int s = 0; s < SERVERS; s++)
	{
		fence[s] = s + 1;
		unfenced[s] = false;
	}
	/* each server has used its first name before */
	for (int s = 0; s < SERVERS; s++)
	{
		deleted[s * SLOTS] = (Key)
		{
			.created = s + 1, .reads = chance(50)
		};
		shown[s] = revision;
	}
	lock_mode = chance(30) ? ZKL_MODE_PERMIT : ZKL_MODE_EXCLUSIVE;
	for (int i = 0; i < 1500 && violation == NULL; i++)
		act();
	calm = true;
	for (int i = 0; i < 20000 && violation == NULL; i++)
		act();
	for (int i = 0; i < KEYS; i++)
	{
		if (slots[i / SLOTS][i % SLOTS].used && violation == NULL)
			violation = "somebody waits for ever";
		left += keys[i].created != 0;
	}
	if (left > 0 && violation == NULL)
		violation = "a key is left";
}

int
main(void)
{
	uint64_t	runs = getenv("ZKL_SIM_RUNS") != NULL ? strtoull(getenv("ZKL_SIM_RUNS"), NULL, 10) : 400;
	uint64_t	first = getenv("ZKL_SIM_SEED") != NULL ? strtoull(getenv("ZKL_SIM_SEED"), NULL, 10) : 1;
	uint64_t	n = first;

	test_alone();
	test_waiting();
	test_handover();
	test_forget_reads();
	test_unknown();
	test_nospace();
	test_orphans();
	test_modes();
	test_limits();
	test_downgrade();
	test_next();
	test_given_up();
	while (n < first + runs)
	{
		run(n);
		if (violation != NULL)
			break;
		n++;
	}
	CHECK(violation == NULL, "%d runs with %d grants: seed %d: %s", (int) (n - first), ngranted, (int) n,
		  violation != NULL ? violation : "nothing wrong");
	CHECK(ngranted > (int) runs && nnext > (int) runs && nfollow > (int) runs && nshown > (int) runs,
		  "there was something to see: %d locks handed on, %d waits without a look at first, %d looks by a creation",
		  nnext, nfollow, nshown);
	CHECK(nnospace > (int) runs / 10 && ncollisions > (int) runs / 10,
		  "%d creations were executed before NOSPACE, %d met an orphan", nnospace, ncollisions);
	CHECK(nunanswered > (int) runs / 10, "tries disregarded %d keys whose creation was not answered", nunanswered);
	return check_done();
}
