/*
 * etcd_queue.pml
 *	  The queue of one lock on etcd. README explains the notation.
 *
 * Each request creates a key, and the keys' create_revision orders the queue and is the fencing token. A
 * request is first when a read ("look") shows no conflicting key ahead of its own. Two shortcuts replace
 * that read: a handover between servers, by watch events, and a handover within one server.
 *
 * Each process is one slot of a worker, together with etcd's side of its calls. Slots 0 and 1 belong to
 * one server, and slot 2 to another. A slot reuses the name of its key. A request can be canceled at any
 * time. A reply can be lost, and an unanswered write can be executed later. An event can arrive at any
 * time, repeatedly, or never; so an event that only causes a read is modeled as a read at any time. Any
 * deletion can rewrite another key, so a waiter does not trust the releasing server.
 *
 * With WITH_TRIES, each request of slot 0 is a try, which ends if it is not first. It disregards
 * a key of its own server that no request wants any more, even if that request never learned of the key.
 *
 * With WITH_DIVERGED, the first server can connect to a diverged member. That member lacks the other
 * server's key, and never passes its check. The server later connects to a good member again.
 *
 * Invariants:
 *	no_conflict		No lock is granted while a conflicting one is held under a live lease.
 *	tokens_increase	The token of an exclusive grant exceeds that of each earlier grant.
 *	no_key_left		A request that has ended has no key.
 *	busy_has_cause	A try does not fail only because of a key that its own server has given up.
 *
 * Stands for:
 *	src/etcd/queue.c		zkl_etcd_queue_wanted(), zkl_etcd_queue_created(), zkl_etcd_queue_looked(),
 *							zkl_etcd_queue_saw_all(), zkl_etcd_queue_deleted(), zkl_etcd_queue_unknown(),
 *							zkl_etcd_queue_fenced(), zkl_etcd_queue_vanished(), zkl_etcd_queue_settle(),
 *							zkl_etcd_queue_handed_over(), zkl_etcd_queue_succeed(), zkl_etcd_queue_leave(),
 *							zkl_etcd_queue_forget_reads(), zkl_etcd_queue_has_given_up(), count_ahead(),
 *							lose_key(), leave_if_possible()
 *	src/etcd/contenders.c	etcd_want(), etcd_let_go(), etcd_may_grant(), etcd_contenders_forget_reads()
 *	src/etcd/writes.c		add_delete(), add_look(), is_leaving()
 *	src/etcd/watches.c		on_own()
 *	src/etcd/handover.c		etcd_handover_add(), etcd_handover_take()
 *
 * Bounds: one lock, three slots on two servers, REQUESTS requests and FAULTS faults in all.
 *
 * Assumed: a member that has passed its check is linearizable; and a server's keys expire only after its
 * deadline, which test/unit/test_etcd_search.c checks.
 *
 * Not modeled: a try's first look, downgrades, several writes in one transaction, a full database, orphaned
 * keys, a new worker, a new session after an expiry, a restore, and whether a waiter is ever granted.
 *
 * Copyright (c) 2026, zklock developers
 */
#include "invariant.inc"

hidden byte no_conflict, tokens_increase, no_key_left, busy_has_cause;

#ifndef REQUESTS
#define REQUESTS	3
#endif
#ifndef FAULTS
#define FAULTS		1			/* lost replies, delayed writes, expiries and deletions by hand */
#endif
#ifndef PERMITS
#define PERMITS		1			/* above 1, the lock is a semaphore */
#endif

#define SLOTS		3
#define NOBODY		SLOTS
#define server(i)	((i) / 2)

mtype = {ENDED, NEW, UNSURE, QUEUED, GRANTED, LEAVING};	/* the state of a request */
mtype = {NOTHING, CREATE, LOOK, DELETE};				/* its call to etcd */
mtype = {SURE, UNFENCED, FENCED};						/* can an unanswered creation still be executed? */

/* etcd */
byte	revision;
byte	key[SLOTS];				/* the create_revision of the slot's key, or 0 */
bool	key_reads[SLOTS];		/* the key is that of a read lock */
bool	expired[2];				/* the server's lease */

bool	at_diverged;			/* the first server uses the diverged member */

/* an unanswered write that etcd can still execute */
mtype	late = NOTHING;
byte	late_slot;
byte	late_created;			/* the create_revision that a deletion compares */

/* the latest events of each slot's key, which a watch can deliver */
byte	deleted_at[SLOTS];		/* the revision of its deletion */
byte	put_at[SLOTS];			/* the revision of a handover's put */
byte	put_created[SLOTS];		/* the create_revision in that event */
byte	put_with[SLOTS] = NOBODY;	/* the slot whose key was deleted at that revision */

/* ZklEtcdQueue */
typedef Queue
{
	mtype		state = ENDED;
	mtype		under_way = NOTHING;
	mtype		doubt = SURE;
	bool		reads;			/* it wants a read lock */
	bool		first;			/* it is its turn */
	bool		pred_is_only;	/* the latest look showed exactly one key ahead */
	byte		created;		/* the create_revision of its key, or 0 */
	byte		pred = NOBODY;	/* the nearest conflicting key ahead */
	byte		pred_created;
	byte		looked_at;		/* the revision of that look */

	/* the reply that is on its way */
	byte		reply_revision, reply_created, reply_ahead, reply_pred, reply_pred_created;
	byte		reply_neighbor	/* a try: the key of the server's other slot, if it is ahead */
};
Queue	queue[SLOTS];

/* only with WITH_TRIES, and of slot 1 */
byte	shown;					/* Place.created: its latest key that a reply has shown */
byte	began_at;				/* for the invariant: the revision at which its request began */

byte	requests, faults;		/* how many there have been */
byte	highest_token;
hidden byte j, holders, disregarded;

#define me				queue[_pid]
#define neighbor		queue[1 - _pid]		/* the other slot of the first server */
#define IDLE			(me.under_way == NOTHING)
#define WAITS			(me.state == QUEUED && !me.first && me.looked_at)
#define HOLDS(j)		(queue[j].state == GRANTED && !expired[server(j)])
#define CONFLICTS(j)	(!me.reads || !key_reads[j] && !NO_WRITER_CONFLICT)
#define UNCHECKED		(at_diverged && server(_pid) == 0)
#define MAY_FAIL		(faults < FAULTS)

#define TRIES			(WITH_TRIES && _pid == 0)
#define IS_TRACKED		(WITH_TRIES && _pid == 1)

/* is_leaving(), zkl_etcd_queue_has_given_up(): does no request want the neighbor's key "c"? */
#define GIVEN_UP(c) \
	(neighbor.state == ENDED || neighbor.state == NEW && neighbor.under_way == NOTHING || \
	 (neighbor.created -> neighbor.created != c || neighbor.state == LEAVING : \
	  c <= shown || neighbor.state == LEAVING && !NO_UNANSWERED_KEY || NO_UNSURE_OWNER))
#define IS_WANTED(c)	(neighbor.state != ENDED && neighbor.state != LEAVING && c > began_at)

/* zkl_etcd_queue_wanted() */
#define WANTS_CREATE	(IDLE && me.state == NEW && !expired[server(_pid)])
#define WANTS_LOOK		(IDLE && (me.state == QUEUED && !me.first || me.doubt == FENCED))
#define WANTS_DELETE	(IDLE && me.state == LEAVING && me.created)

/*
 * What etcd executes
 */

inline create_key()
{
	if
	:: !key[_pid] && !expired[server(_pid)] -> revision++; key[_pid] = revision; key_reads[_pid] = me.reads
	:: else
	fi
}

inline remove_key(i)
{
	revision++; key[i] = 0; key_reads[i] = false; deleted_at[i] = revision
}

/* add_delete(), with the put of etcd_handover_add() on the key of slot "next" */
inline delete_key(compared, next)
{
	if
	:: key[_pid] && (key[_pid] == compared || NO_DELETE_COMPARE) ->
		remove_key(_pid);
		if
		:: key[next] -> put_with[next] = _pid; put_at[next] = revision; put_created[next] = key[next]
		:: else
		fi
	:: else
	fi
}

/* add_look() and count_ahead(): the slot's own key, and the conflicting keys ahead of it */
inline read_queue()
{
	me.reply_revision = revision;
	me.reply_created = key[_pid];
	for (j : 0 .. SLOTS - 1)
	{
		if
		:: key[j] && key[j] < (me.created -> me.created : key[_pid]) && CONFLICTS(j) && !(UNCHECKED && server(j) == 1) ->
			me.reply_ahead++;
			me.reply_neighbor = (TRIES && j == 1 -> key[j] : me.reply_neighbor);
			if
			:: key[j] > me.reply_pred_created -> me.reply_pred = j; me.reply_pred_created = key[j]
			:: else
			fi
		:: else
		fi
	};
	skip						/* a d_step must not end with a loop */
}

/*
 * What the worker does
 */

inline begin()
{
	requests++; me.state = NEW; began_at = (IS_TRACKED -> revision : began_at)
}

/* The reply has arrived, or will be ignored. */
inline end_call()
{
	me.under_way = NOTHING;
	me.reply_revision = 0; me.reply_created = 0; me.reply_ahead = 0; me.reply_pred = 0; me.reply_pred_created = 0;
	me.reply_neighbor = 0
}

inline forget_pred()
{
	me.pred = NOBODY; me.pred_created = 0; me.looked_at = 0; me.pred_is_only = false
}

inline become_first()
{
	me.first = true; forget_pred()
}

/* lose_key(): a holder has lost its lock, and a waiter starts again */
inline lose_key()
{
	me.created = 0; me.doubt = SURE; me.first = false; forget_pred();
	me.state = (me.state == LEAVING || me.state == GRANTED -> LEAVING : NEW)
}

/* leave_if_possible() */
inline leave_if_possible()
{
	if
	:: me.state == LEAVING && IDLE && !me.created && me.doubt == SURE ->
		me.state = ENDED; me.first = false; me.reads = false; began_at = (IS_TRACKED -> 0 : began_at)
	:: else
	fi
}

/* zkl_etcd_queue_created(), zkl_etcd_queue_looked(), zkl_etcd_queue_saw_all() */
inline take_look()
{
	if
	:: (!me.reply_created || me.created && me.created != me.reply_created) && !(NO_OWN_KEY && me.created) ->
		lose_key()
	:: else ->
		me.created = (me.created -> me.created : me.reply_created);
		me.doubt = SURE;
		me.state = (me.state == LEAVING -> LEAVING : QUEUED);
		shown = (IS_TRACKED && (me.under_way == CREATE || !NO_SHOWN_BY_LOOK) -> me.created : shown);
		if
		:: me.state == QUEUED && !me.first && TRIES ->
			disregarded = me.reply_neighbor && GIVEN_UP(me.reply_neighbor);
			if
			:: me.reply_ahead - disregarded < PERMITS -> become_first()
			:: else ->
				invariant(busy_has_cause, me.reply_ahead > PERMITS || !me.reply_neighbor || IS_WANTED(me.reply_neighbor));
				me.state = LEAVING
			fi
		:: me.state == QUEUED && !me.first && !TRIES ->
			if
			:: me.reply_ahead < PERMITS + NO_PERMIT_COUNT -> become_first()
			:: else ->
				/* A waiter for a permit has no predecessor, so it gets no handover. */
				if
				:: PERMITS == 1 ->
					me.looked_at = me.reply_revision;
					me.pred = me.reply_pred;
					me.pred_created = me.reply_pred_created;
					me.pred_is_only = me.reply_ahead == 1 || NO_ONLY_PREDECESSOR
				:: else
				fi
			fi
		:: else
		fi
	fi
}

/* zkl_etcd_queue_forget_reads(). Here a holder needs "first" only to pass it on. */
inline forget_reads(q)
{
	q.first = q.first && (q.state == QUEUED -> NO_FORGET_FIRST : NO_FORGET_LEAVER);
	if
	:: !NO_FORGET_PRED -> q.pred = NOBODY; q.pred_created = 0; q.looked_at = 0; q.pred_is_only = false
	:: else
	fi
}

/* zkl_etcd_queue_settle() */
inline grant()
{
	me.state = GRANTED;
	invariant(tokens_increase, me.reads || PERMITS > 1 || me.created > highest_token);
	highest_token = (me.created > highest_token -> me.created : highest_token);
	holders = 0;
	for (j : 0 .. SLOTS - 1)
	{
		holders = holders + (j != _pid && HOLDS(j) && !(me.reads && queue[j].reads))
	};
	invariant(no_conflict, holders < PERMITS)
}

active [SLOTS] proctype slot()
{
	do
	:: invariant(no_key_left, me.state != ENDED || !key[_pid])

	/* A backend requests the lock: etcd_want() */
	:: d_step { me.state == ENDED && requests < REQUESTS -> begin() }
	:: d_step { me.state == ENDED && requests < REQUESTS && WITH_READERS -> begin(); me.reads = true }

	/* It releases or cancels: etcd_let_go(), zkl_etcd_queue_leave(). An unsent request would just end. */
	:: d_step { me.state != ENDED && me.state != LEAVING && (me.state != NEW || !IDLE) ->
		if
		:: me.under_way == LOOK && me.doubt == SURE -> end_call()
		:: else
		fi;
		me.state = LEAVING; forget_pred(); leave_if_possible() }

	/* The worker sends a call, and etcd executes it. A deletion rewrites either of the other keys. */
	:: d_step { WANTS_CREATE -> me.under_way = CREATE; create_key(); read_queue() }
	:: d_step { WANTS_LOOK -> me.under_way = LOOK; read_queue() }
	:: d_step { WANTS_DELETE -> me.under_way = DELETE; delete_key(me.created, (_pid + 1) % SLOTS) }
	:: d_step { WANTS_DELETE -> me.under_way = DELETE; delete_key(me.created, (_pid + 2) % SLOTS) }

	/* The reply arrives. For a deletion: zkl_etcd_queue_deleted() */
	:: d_step { !IDLE ->
		if
		:: me.under_way == DELETE -> me.created = 0
		:: else -> take_look()
		fi;
		end_call(); leave_if_possible() }

	/* The reply to a write is lost: zkl_etcd_queue_unknown() */
	:: d_step { MAY_FAIL && me.under_way == CREATE ->
		faults++; end_call(); me.doubt = UNFENCED; me.state = (me.state == NEW -> UNSURE : me.state) }
	:: d_step { MAY_FAIL && me.under_way == DELETE -> faults++; end_call() }

	/* A write is delayed until the worker has given up on it, and is executed later. */
	:: d_step { MAY_FAIL && late == NOTHING && WANTS_CREATE ->
		faults++; late = CREATE; late_slot = _pid; me.doubt = UNFENCED; me.state = UNSURE }
	:: d_step { MAY_FAIL && late == NOTHING && WANTS_DELETE ->
		faults++; late = DELETE; late_slot = _pid; late_created = me.created }
	:: d_step { late != NOTHING && late_slot == _pid ->
		if
		:: late == CREATE -> create_key()
		:: else -> delete_key(late_created, (_pid + 1) % SLOTS)
		fi;
		late = NOTHING; late_slot = 0; late_created = 0 }

	/* The worker rewrites its member key, which each creation compares: zkl_etcd_queue_fenced() */
	:: d_step { me.doubt == UNFENCED ->
		me.doubt = FENCED;
		if
		:: late == CREATE && late_slot == _pid && !NO_FENCE -> late = NOTHING; late_slot = 0
		:: else
		fi }

	/* An event reports the deletion of the slot's key: on_own(), zkl_etcd_queue_vanished() */
	:: d_step { me.created && deleted_at[_pid] > me.created -> end_call(); lose_key(); leave_if_possible() }

	/* The two events of a handover arrive: etcd_handover_take(), zkl_etcd_queue_handed_over() */
	:: d_step { WAITS && me.pred_is_only && !NO_PUT && put_with[_pid] == me.pred &&
				(put_created[_pid] == me.created && put_at[_pid] > me.looked_at || NO_EVENT_AGE) ->
		end_call(); become_first() }
	:: d_step { WAITS && me.pred_is_only && NO_PUT && deleted_at[me.pred] > me.looked_at -> end_call(); become_first() }

	/* A handover within the first server, before the deletion is sent: zkl_etcd_queue_succeed() */
	:: d_step { _pid < 2 && !NO_LOCAL_HANDOVER && WAITS &&
				neighbor.state == LEAVING && me.pred_created == neighbor.created &&
				(neighbor.first || NO_LEAVER_FIRST) && (!neighbor.reads || NO_LEAVER_WRITES) ->
		neighbor.first = false; become_first() }

	/* The worker grants the lock, if its lease is current and its member has passed: etcd_may_grant() */
	:: d_step { me.state == QUEUED && me.first && IDLE && (!expired[server(_pid)] || NO_CURRENT_LEASE) &&
				(!UNCHECKED || NO_MEMBER_CHECK) -> grant() }

	/* The first server changes its member. No call outlives a connection. */
	:: d_step { WITH_DIVERGED && _pid == 0 && IDLE && neighbor.under_way == NOTHING ->
		at_diverged = !at_diverged; forget_reads(me); forget_reads(neighbor) }

	/* A server's lease expires, and etcd deletes its keys. */
	:: d_step { MAY_FAIL && _pid != 1 && !expired[server(_pid)] ->
		faults++;
		expired[server(_pid)] = true;
		for (j : 0 .. SLOTS - 1)
		{
			if
			:: server(j) == server(_pid) && key[j] -> remove_key(j)
			:: else
			fi
		};
		skip }

	/* An operator deletes the key of a waiter whose predecessor still exists. */
	:: d_step { WITH_OPERATOR && MAY_FAIL && WAITS && key[_pid] && key[me.pred] == me.pred_created ->
		faults++; remove_key(_pid) }
	od
}
