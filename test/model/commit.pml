/*
 * commit.pml
 *	  The protocol in shared memory between the backends and the worker. README explains the notation.
 *
 * A backend fills an entry and rings its doorbell. The worker gets the lock from the coordinator, and sets
 * the entry's phase to HELD. To commit, the backend checks the lease, then sets COMMITTING and looks for
 * LOST in one atomic operation. To take a lock away, the worker first sets LOST and then looks for
 * COMMITTING. So either the commit fails, or the worker keeps the lock until the commit has ended.
 *
 * With zklock.idle_loss = disconnect, the entry has the flag DISCONNECTS. The worker then keeps a lost lock
 * until its owner has released it, which it does after its FATAL, or until a time limit has passed.
 *
 * Two backends use two entries for one exclusive lock. Each step has at most one access that can race. The
 * worker does its tasks in any order, and can be replaced between any two steps. A cancel, the signal
 * handler and a backend's exit can only abort a transaction or release the lock, which a backend may do at
 * any time. By symmetry, the second backend only requests and releases. The first one commits or,
 * WITH_QUERIES, asks whether it holds the lock.
 *
 * Invariants:
 *	commit_is_covered	When a commit ends, the worker has not released its lock, and the session is alive.
 *	answer_is_true		A lock that is reported as held was held when the check began.
 *	one_holder			At most one entry has the lock.
 *	nothing_forgotten	The worker knows of each request and release, or will be notified.
 *	freed_last			An entry is freed only after its owner and its contender are gone.
 *	owner_ends_first	The worker releases a lock with DISCONNECTS only after its owner, or the time limit.
 *
 * Stands for:
 *	src/shared/shmem.c			zkl_entry_take(), zkl_entry_submit(), zkl_entry_let_go(), zkl_entry_free()
 *	src/backend/lock/wait.c		zkl_wait_check(), grant_is_good()
 *	src/backend/lock/locks.c	zkl_lock_is_held()
 *	src/backend/holds.c			zkl_pending_is_lost(), zkl_holds_add()
 *	src/backend/guard/doom.c	refresh(), zkl_guard_is_certain(), zkl_still_good()
 *	src/backend/guard/timer.c	zkl_rely()
 *	src/backend/guard/commit.c	decide(), zkl_undecide()
 *	src/worker/worker.c			initialise()
 *	src/worker/entries.c		zkl_entries_answer_doorbell(), look_at_entry(), granted(), not_granted(), gone(),
 *								take_away(), publish_loss(), zkl_entries_lose_all(), zkl_entries_tick(),
 *								asked_back(), enforce_time_limits(), zkl_entries_somebody_commits(),
 *								zkl_entries_init(), adopt_entry(), awaits_disconnect(),
 *								zkl_entries_somebody_disconnects()
 *	src/worker/deadline.c		acknowledged(), session_ending(), zkl_deadline_advance_ending(),
 *								session_ended(), zkl_deadline_forget()
 *	src/zookeeper/session.c		zk_session_to_end(), zk_session_end(), zk_leave()
 *	src/etcd/session.c			session_over(), forget_leases()
 *
 * Bounds: one lock, two backends and two entries; REQUESTS requests, FAULTS faults and RESTARTS restarts
 * of the worker in all. The coordinator is etcd unless WITH_ZOOKEEPER is set.
 *
 * Assumed: the coordinator grants in order, and a session expires only after its deadline; a commit takes
 * less than zklock.commit_margin; and memory is sequentially consistent, which the C code's barriers must
 * ensure. NO_ADOPT_BARRIER is the only reordering that the model has.
 *
 * Not modeled: several locks in one transaction, shared locks, batches, downgrades, deletions by hand, and
 * wraparound of the counters.
 *
 * Copyright (c) 2026, zklock developers
 */
#include "invariant.inc"

hidden byte commit_is_covered, answer_is_true, one_holder, nothing_forgotten, freed_last, owner_ends_first;

#ifndef REQUESTS
#define REQUESTS	2
#endif
#ifndef FAULTS
#define FAULTS		1			/* breaks, job timeouts, lapses, and sessions that the worker ends or abandons */
#endif
#ifndef RESTARTS
#define RESTARTS	1
#endif

/* ZKL_FLAG_... */
#define LOST		1
#define COMMITTING	2
#define LET_GO		4
#define DISCONNECTS	8

mtype = {FREE, FILLING, WANTED, HELD, BUSY};	/* ZKL_PHASE_... */
mtype = {GRANTED, LEAVING};						/* with FREE and WANTED: the states of a slot */
mtype = {NONE, MADE, DONE};						/* REQUEST_NONE, REQUEST_MADE, REQUEST_LET_GO */
mtype = {CURRENT, ENDING, TO_CLOSE};			/* with NONE: the states of the session */

/* Shared memory: the lease word, which is read and written as a whole */
bool	has_deadline = true;
bool	time_left = true;		/* the deadline is more than the commit margin away */
byte	generation, lapses;

/* Shared memory: the entries, and the rest */
mtype	phase[2] = FREE;
byte	flags[2];
byte	granted_in[2];			/* ZklEntry.generation */
bool	saved[2];				/* ZklEntry.saved names a contender, for the next worker */
bool	overdue[2];				/* the time limit after ZklEntry.lost_at has passed */
bool	bell[2];				/* the entry's bit of the doorbell */
byte	losses;
mtype	session = CURRENT;		/* what a new worker finds */

/* The coordinator */
bool	alive = true;			/* the session exists */
bool	proven = true;			/* its latest deadline has not passed, so it cannot expire */
byte	place[2];				/* the entry's place in the queue; 0 = it has no contender */

/* The worker's own memory, which a restart clears */
mtype	request[2] = NONE;		/* Request.state */
bool	to_give_up[2];			/* Request.to_give_up */
mtype	slot[2] = FREE;			/* the request in the coordinator's library */
bool	ending;					/* zkl_worker.ending */
bool	session_goes_on;
byte	i;						/* the entry that it works on */
mtype	read_phase;
byte	read_flags;
bool	read_too_early;			/* NO_ADOPT_BARRIER: the value of saved[i] before the phase was read */

/* time_left in the first backend's copy of the lease word. It is global because time changes it too. */
bool	copy_time_left;

/* Not in the C code: facts for the invariants and the bounds */
bool	owns[2];				/* the entry really has the lock */
bool	released[2];			/* the worker has released the entry's lock */
bool	in_margin;				/* a commit has read the clock, and has not ended */
byte	ringing[2];				/* the backend is about to ring for this entry, plus one */
bool	counting;				/* the worker is between the two writes of a loss */
bool	restarting;
byte	requests, faults, restarts;
hidden byte j;

#define EPOCH		(generation * 16 + lapses)
#define COMMITS(f)	(((f) & (COMMITTING | LET_GO)) == COMMITTING)
#define MAY_FAIL	(faults < FAULTS)
#define OWNER_STAYS(k)	((flags[k] & (DISCONNECTS | LET_GO)) == DISCONNECTS && !overdue[k])

/*
 * The backends
 */

/* refresh() or zkl_pending_is_lost(): read the entry's flags only if the count of losses has changed */
inline refresh()
{
	if
	:: atomic { losses != seen_losses -> seen_losses = losses };
		is_lost = is_lost || flags[e] & LOST
	:: losses == seen_losses
	fi
}

/* grant_is_good() or zkl_guard_is_certain(): read the lease word, then the clock. Sets is_good. */
inline check_lease()
{
	atomic { word = generation; copy_time_left = time_left };
	atomic
	{
		is_good = !is_lost && (granted_in[e] == word || NO_GENERATION) && copy_time_left;
		invariant(answer_is_true, !is_good || owned_before);
		word = 0; copy_time_left = false; owned_before = false
	}
}

/* zkl_still_good(), then decide() */
inline commit()
{
	refresh();
	atomic { word = EPOCH; copy_time_left = time_left };
	atomic
	{
		in_margin = !is_lost && word == epoch && (copy_time_left || NO_DEADLINE);
		word = 0; epoch = 0; copy_time_left = false
	};
	if
	:: !in_margin
	:: atomic
		{
			in_margin ->
			is_good = !(flags[e] & LOST) || NO_OLD_FLAGS;
			flags[e] = flags[e] | (NO_MARK -> 0 : COMMITTING)
		};

		/* The commit ends, or it was refused: zkl_undecide() */
		atomic
		{
			invariant(commit_is_covered, !is_good || !released[e] && (owns[e] || WITH_SLOW_COMMITS));
			flags[e] = flags[e] & ~COMMITTING;
			is_lost = !is_good; is_good = false; in_margin = false
		}
	fi
}

active [2] proctype backend() provided (!restarting)
{
	byte		e;				/* its entry */
	byte		word;			/* the generation or epoch in its copy of the lease word */
	byte		epoch;			/* zkl_guard.epoch */
	byte		seen_losses;
	bool		is_lost, is_good;
	bool		owned_before;	/* owns[e] when the current check began */

	/* zkl_entry_take(), zkl_entry_submit() */
next_request:
	atomic
	{
		requests < REQUESTS && (phase[0] == FREE || phase[1] == FREE) ->
		requests++;
		e = (phase[0] == FREE -> 0 : 1);
		phase[e] = FILLING;
		seen_losses = (_pid == 0 && WITH_QUERIES -> losses : 0)
	};
	atomic { saved[e] = false; overdue[e] = false; flags[e] = (NO_CLEAR -> flags[e] : 0) };
	atomic { phase[e] = WANTED; ringing[_pid] = e + 1 };
	atomic { bell[e] = true; ringing[_pid] = 0 };

	/* zkl_wait_check(). A commit must be safe without its checks, so only WITH_QUERIES has them. */
	do
	:: goto let_go
	:: _pid == 0 && phase[e] == HELD && !WITH_QUERIES -> break
	:: atomic { _pid == 0 && phase[e] == HELD && WITH_QUERIES -> owned_before = owns[e] };
		refresh();
		check_lease();
		atomic
		{
			if
			:: is_good -> is_good = false; break
			:: else
			fi
		}
	od;

	/* Another hold's check may have seen the latest loss, so zkl_holds_add() reads the flags again. */
	seen_losses = losses;
	is_lost = flags[e] & LOST && !NO_RECHECK;

	/* After a loss the flag comes too late, but then the client has not used the lock. */
#if WITH_DISCONNECT
	flags[e] = flags[e] | (flags[e] & LOST -> 0 : DISCONNECTS);
#endif

	do
	:: break

	/* zkl_lock_is_held() */
	:: atomic { WITH_QUERIES -> owned_before = owns[e] };
		refresh();
		check_lease();
		is_good = false

	/* A transaction begins to rely on the lock, zkl_rely(), and commits. */
	:: atomic { !WITH_QUERIES && !is_lost -> epoch = EPOCH };
		commit()
	od;

	/* zkl_entry_let_go() */
let_go:
#if NO_RING_LAST
	bell[e] = true;
#endif
	atomic
	{
		invariant(freed_last, phase[e] != FREE && phase[e] != FILLING);
		flags[e] = flags[e] | LET_GO;
		ringing[_pid] = e + 1; is_lost = false; seen_losses = 0
	};
	atomic { bell[e] = bell[e] || !NO_RING_LAST; ringing[_pid] = 0; e = 0; goto next_request }
}

/*
 * The worker. Its inlines work on entry i.
 */

/* The coordinator's operations let_go and give_up. The next backend can be granted the lock at once. */
inline release()
{
	invariant(owner_ends_first, !owns[i] || !OWNER_STAYS(i));
	slot[i] = (slot[i] == FREE -> FREE : LEAVING);
	released[i] = released[i] || owns[i];
	owns[i] = false
}

/* zkl_entry_free() */
inline free_entry()
{
	atomic { invariant(freed_last, !place[i]); phase[i] = FREE; granted_in[i] = 0; released[i] = false }
}

/* publish_loss(). The worker cannot exit between the two writes: a signal that kills it restarts the server. */
inline publish_loss()
{
	if
	:: flags[i] & LOST
	:: atomic { !(flags[i] & LOST) -> flags[i] = flags[i] | LOST; counting = !WITH_TORN_LOSS };
		atomic { losses++; counting = false }
	fi
}

/* take_away() */
inline take_away()
{
#if NO_LOST_FIRST
	to_give_up[i] = (flags[i] & COMMITTING) != 0;
	publish_loss();
#else
	publish_loss();
	to_give_up[i] = (flags[i] & COMMITTING) != 0 || OWNER_STAYS(i) && !NO_DISCONNECT_WAIT;
#endif
	atomic
	{
		if
		:: !to_give_up[i] -> release()
		:: else
		fi
	}
}

/* zkl_entries_lose_all(). i is 0 before and after. */
inline lose_all()
{
	do
	:: atomic { i == 2 -> i = 0; break }
	:: atomic { i < 2 && (phase[i] != HELD || flags[i] & LOST) -> i++ }
	:: i < 2 && phase[i] == HELD && !(flags[i] & LOST) -> publish_loss()
	od
}

/* look_at_entry(). Only the worker changes a phase from WANTED on, so reading it again cannot race. */
inline look_at_entry()
{
	if
	:: phase[i] == FREE || phase[i] == FILLING
	:: else ->
		if
		:: flags[i] & LET_GO && request[i] == NONE -> free_entry()
		:: atomic { flags[i] & LET_GO && request[i] != NONE -> request[i] = DONE; release() }
		:: atomic { !(flags[i] & LET_GO) && phase[i] == WANTED && request[i] == NONE -> request[i] = MADE; slot[i] = WANTED }
		:: else
		fi
	fi
}

/* adopt_entry(): a new worker continues with what its predecessor left */
inline adopt_entry()
{
	atomic { read_phase = phase[i]; read_flags = flags[i] };
	if
	:: read_phase == HELD && (!session_goes_on || granted_in[i] != generation) && !NO_ADOPT_LOSS ->
		publish_loss();
		saved[i] = false
	:: read_phase == HELD && session_goes_on && granted_in[i] == generation && !saved[i] && !(read_flags & LET_GO) ->
		publish_loss()
	:: else
	fi;
	atomic
	{
		saved[i] = saved[i] && session_goes_on;
		if
		:: saved[i] ->
			to_give_up[i] = read_phase == HELD && read_flags & LOST && COMMITS(read_flags) && !NO_ADOPT_COMMIT;
			request[i] = MADE;
			slot[i] = (read_phase == WANTED -> WANTED : GRANTED);
			if
			:: read_phase == BUSY || read_phase == HELD && read_flags & LOST && !to_give_up[i] ->
				request[i] = DONE; release()
			:: else
			fi

		/* It adopts the entry's previous use. Events have that use's serial number, so it ignores them. */
		:: !saved[i] && read_too_early && session_goes_on && read_phase == WANTED -> request[i] = MADE
		:: else
		fi;
		read_phase = 0; read_flags = 0
	}
}

inline next_generation()
{
	has_deadline = false; time_left = false; generation++; lapses = 0
}

inline session_dies(by_worker)
{
	alive = false;
	proven = false;
	for (j : 0 .. 1)
	{
		invariant(owner_ends_first, !by_worker || !owns[j] || !OWNER_STAYS(j));
		released[j] = released[j] || owns[j] && by_worker;
		owns[j] = false
	}
}

/* zk_session_end() or session_over(), then session_ended(). Only etcd clears "saved". */
inline session_over(next_state)
{
	atomic
	{
		for (j : 0 .. 1)
		{
			place[j] = 0;
			saved[j] = saved[j] && WITH_ZOOKEEPER;
			slot[j] = (slot[j] == GRANTED -> LEAVING : slot[j])
		};
		session = next_state;
		ending = false
	};
	atomic { next_generation() };
#if !NO_LOSE_ALL
	lose_all()
#endif
}

#define IN_SESSION	(session == CURRENT || session == ENDING)
#define MAY_SEND	(slot[i] == WANTED && session == CURRENT)
#define IS_FIRST	(place[i] == 1 || place[i] && (slot[1 - i] == LEAVING || to_give_up[1 - i] && NO_HANDOVER_WAIT))

/* zkl_entries_somebody_commits(), negated, for entry k */
#define NOT_COMMITTING(k)	(phase[k] != HELD || !COMMITS(flags[k]) || NO_ENDING_WAIT)

/* zkl_entries_somebody_disconnects(), likewise */
#define NOT_DISCONNECTING(k)	(!OWNER_STAYS(k) || NO_ENDING_DISCONNECT)

/* Entry k is unused, or the worker will look at it again, or it has acted on its release, request and loss. */
#define WILL_LOOK(k)	(slot[k] == LEAVING || bell[k] || ringing[0] == k + 1 || ringing[1] == k + 1)
#define UP_TO_DATE(k)	(!(flags[k] & LET_GO) && (phase[k] != WANTED || slot[k] == WANTED) && \
						 (!(flags[k] & LOST) || !place[k] || to_give_up[k] || session == ENDING))
#define ATTENDED(k)		(phase[k] == FREE || phase[k] == FILLING || WILL_LOOK(k) || UP_TO_DATE(k))

active proctype worker()
{
	{
main_loop:
		do
		:: invariant(nothing_forgotten, ATTENDED(0) && ATTENDED(1))

		/* Choose an entry and a task, and do the task's first step. Its other steps follow at the label. */
		:: atomic
			{
				if
				:: i = 0
				:: i = 1
				fi;
				if
				/* zkl_entries_answer_doorbell() */
				:: bell[i] -> bell[i] = false; goto look

				/* The name of a contender is saved before the contender is created. */
				:: MAY_SEND && !place[i] -> saved[i] = !NO_SAVE_FIRST; goto create

				/* A try finds the lock taken: not_granted() */
				:: MAY_SEND && !place[i] && WITH_TRIES -> phase[i] = BUSY; goto gone

				/* granted() */
				:: MAY_SEND && IS_FIRST ->
					invariant(one_holder, !owns[1 - i]);
					slot[i] = GRANTED; owns[i] = alive; released[i] = false;
					granted_in[i] = generation;
					goto grant

				/* The contender is deleted: gone() */
				:: slot[i] == LEAVING -> place[1 - i] = (place[1 - i] > 0); place[i] = 0; goto gone

				/* asked_back() or enforce_time_limits(). zkl_entries_tick() tries again after a commit. */
				:: request[i] == MADE && phase[i] == HELD && !(flags[i] & LOST) && MAY_FAIL -> faults++; goto take
				:: request[i] == MADE && to_give_up[i] -> goto take

				:: i = 0; goto main_loop
				fi
			};
look:		look_at_entry();
			goto done;

create:		place[i] = place[1 - i] + 1;
#if NO_SAVE_FIRST
			saved[i] = true;
#endif
			goto done;

grant:		atomic
			{
				invariant(one_holder, phase[i] == WANTED && (phase[1 - i] != HELD || flags[1 - i] & (LOST | LET_GO)));
				phase[i] = HELD;
				goto done
			};

gone:		atomic { saved[i] = saved[i] && WITH_ZOOKEEPER; slot[i] = FREE; request[i] = NONE; to_give_up[i] = false };
			if
			:: flags[i] & LET_GO && !NO_FREE_AT_GONE || NO_WAIT_FOR_OWNER -> free_entry()
			:: else
			fi;
			goto done;

take:		take_away();
done:		i = 0

		/* A heartbeat is answered: acknowledged(). The new deadline can pass before it is published. */
		:: atomic { IN_SESSION && alive && !time_left -> proven = true };
			atomic
			{
				lapses = lapses + (has_deadline && proven);
				has_deadline = has_deadline || proven;
				time_left = proven
			}

		/* The worker ends its session: zk_session_to_end(), session_ending(), zkl_deadline_advance_ending(), zk_leave() */
		:: atomic { session == CURRENT && WITH_ZOOKEEPER && MAY_FAIL -> faults++; session = ENDING }
		:: atomic { session == ENDING && !ending -> ending = true };
			lose_all()
		:: ending && NOT_COMMITTING(0) && NOT_DISCONNECTING(0) ->
			if
			:: NOT_COMMITTING(1) && NOT_DISCONNECTING(1) -> session_over(TO_CLOSE)
			:: else
			fi
		:: atomic { session == TO_CLOSE -> session = NONE; session_dies(true) }

		/* The session has expired. Or the worker abandons it, and forget_leases() lets it live until its deadline. */
		:: if
			:: IN_SESSION && !alive
			:: atomic { IN_SESSION && alive && MAY_FAIL -> faults++ }
			fi;
			session_over((NO_OLD_DEADLINE -> TO_CLOSE : NONE))

		/* A new session begins. It has no deadline until a heartbeat is answered. */
		:: atomic { session == NONE && !alive -> session = CURRENT; alive = true; proven = true }
		od;

		/* A new worker starts: initialise(), zkl_deadline_forget(), zkl_entries_init() */
start:
		atomic
		{
			session_goes_on = IN_SESSION;
			if
			:: !session_goes_on && (has_deadline || !NO_GENERATION_AT_START) -> next_generation()
			:: else
			fi
		};
		do
		:: atomic { i == 2 -> i = 0; session_goes_on = false; goto main_loop }
		:: atomic { i < 2 && NO_ADOPT_BARRIER -> read_too_early = saved[i] }
		:: atomic { i < 2 && (phase[i] == FREE || phase[i] == FILLING) -> i++; read_too_early = false }
		:: i < 2 && phase[i] != FREE && phase[i] != FILLING ->
			adopt_entry();
#if !NO_SCAN
			look_at_entry();
#endif
			atomic { i++; read_too_early = false }
		od
	}
	unless { atomic { restarting -> restarting = false; goto start } }
}

active proctype environment() provided (!restarting)
{
	do
	/* The worker exits, and its memory is lost. The restart outlasts the time limit for a disconnection. */
	:: atomic
		{
			restarts < RESTARTS && !counting ->
			restarts++;
			for (j : 0 .. 1)
			{
				request[j] = NONE; slot[j] = FREE; to_give_up[j] = false;
				overdue[j] = overdue[j] || flags[j] & LOST && OWNER_STAYS(j)
			};
			i = 0; read_flags = 0; read_phase = 0; read_too_early = false; session_goes_on = false; ending = false;
			restarting = true
		}

	/* All deadlines pass. The commit margin is the assumption that they do not pass during a commit. */
	:: atomic
		{
			proven && (MAY_FAIL || session == NONE) && (!in_margin || WITH_SLOW_COMMITS) ->
			faults = faults + (session != NONE);
			proven = false; time_left = false; copy_time_left = false
		}

	/* An owner has not disconnected in time. */
	:: atomic { flags[0] & LOST && OWNER_STAYS(0) -> overdue[0] = true }
	:: atomic { flags[1] & LOST && OWNER_STAYS(1) -> overdue[1] = true }

	/* The session expires. */
	:: atomic { alive && !proven -> session_dies(false) }
	od
}
