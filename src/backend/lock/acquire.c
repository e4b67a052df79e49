/*-------------------------------------------------------------------------
 *
 * acquire.c
 *	  Acquire a lock or a permit: request, wait, grant.
 *
 * batch.c decides in which order the names of one call are requested.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#include "backend/args.h"
#include "backend/deadlock/deadlock.h"
#include "backend/guard/guard.h"
#include "backend/latch.h"
#include "backend/lock/acquire.h"
#include "backend/lock/internal.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "common/compat.h"
#include "common/encoding.h"
#include "common/errors.h"
#include "common/settings.h"
#include "shared/shmem.h"

/* Ask for the holder this long before the timeout, so that the error can name it. */
#define ASK_BEFORE_MS		300
#define ASK_AFTER_BUSY_MS	200

/* Whoever waits is told after this that it is the coordinator which keeps him waiting. */
#define TROUBLE_AFTER_MS	2000

/* The worker frees what was let go within this, or is not there. */
#define ROOM_WITHIN			ZKL_MS(500)
#define ROOM_POLL_MS		5

/* The transaction that was warned about its snapshot. */
static LocalTransactionId warned_lxid = InvalidLocalTransactionId;

/* A call that has waited this long for the role's allowance of new names uses zkl_quota_take_share(). */
#define SHARE_AFTER			ZKL_MS(1000)

#define THROTTLED_DETAIL	"The role has used up its allowance of new lock names (zklock.new_directories_per_second)."

/* When the current call first and last waited for that allowance, or 0. */
static ZklTime throttled_since = 0;
static ZklTime throttled_at = 0;

/*
 * To acquire a lost lock again, at the same level, acknowledges the loss; but
 * not to fail to, and it does not undo what the loss did to this transaction.
 */
static void
supersede_lost(const char *name, bool xact_level)
{
	for (ZklHold *hold = NULL; (hold = zkl_holds_next(name, hold)) != NULL;)
	{
		if (hold->loss == ZKL_LOSS_NONE)
			continue;
		zkl_guard_check_doom();
		if (xact_level)
			zkl_guard_raise(hold);
		hold->superseded = true;
	}
}

static void
begin_wait(Wait *wait, bool try, int timeout)
{
	wait->entryno = -1;
	wait->try = try;
	wait->timeout = timeout;
	wait->start = zkl_now();
	if (try)
		wait->timeout = TRY_TIMEOUT_MS;
	else if (LockTimeout > 0 && (timeout == ZKL_WAIT_FOREVER || LockTimeout < timeout))
	{
		wait->timeout = LockTimeout;
		wait->by_lock_timeout = true;
	}

	/*
	 * not to wait for others takes a moment too: the coordinator has to say
	 * so
	 */
	if (wait->timeout != ZKL_WAIT_FOREVER)
		wait->deadline = zkl_now() + ZKL_MS(wait->timeout == 0 ? TRY_TIMEOUT_MS : wait->timeout);
}

/* "server "a:5432", process 1234, ...": who holds the lock. */
static char *
describe_holder(ZklEntry *entry)
{
	ZklNodeData *holder = &entry->holder;
	StringInfoData buf;

	if ((pg_atomic_read_u32(&entry->flags) & ZKL_FLAG_ANSWERED) == 0)
		return NULL;
	pg_read_barrier();
	if (entry->holder_token == 0)
		return NULL;			/* gone by the time we asked */

	initStringInfo(&buf);
	appendStringInfoString(&buf, entry->mode == ZKL_MODE_PERMIT ? "One" : "It");
	if (holder->pid == 0)
	{
		appendStringInfoString(&buf, " is held by another client");
		if (holder->server[0] != '\0')
			appendStringInfo(&buf, ": \"%s\"", zkl_text_for_message(holder->server));
		else
			appendStringInfoString(&buf, ", which does not identify itself");
		appendStringInfo(&buf, ", fencing token " INT64_FORMAT ".", entry->holder_token);
		return buf.data;
	}
	appendStringInfo(&buf, " is held by server \"%s\", process %d",
					 zkl_text_for_message(holder->server), holder->pid);
	if (holder->database[0] != '\0')
		appendStringInfo(&buf, ", database \"%s\"", zkl_text_for_message(holder->database));
	if (holder->user[0] != '\0')
		appendStringInfo(&buf, ", user \"%s\"", zkl_text_for_message(holder->user));
	if (holder->application[0] != '\0')
		appendStringInfo(&buf, ", application \"%s\"", zkl_text_for_message(holder->application));
	if (holder->since[0] != '\0')
		appendStringInfo(&buf, ", since %s", zkl_text_for_message(holder->since));
	appendStringInfoChar(&buf, '.');
	return buf.data;
}

/* For the statistics, before a wait ends with an error. */
static void
count_timeout(const Wait *wait)
{
	if (wait->entryno >= 0)
		pg_atomic_fetch_or_u32(&zkl_shared->entries[wait->entryno].flags, ZKL_FLAG_TIMED_OUT);
}

/*
 * The time of a call for several locks is over, and the coordinator had too little of it to
 * answer about this one. The locks before it have shown that it does answer.
 */
static void
raise_not_all(Wait *wait)
{
	count_timeout(wait);
	ereport(ERROR,
			(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
			 errmsg("could not obtain all %d locks within %d ms", wait->together, wait->timeout),
			 errdetail("The call had acquired %d of them and was requesting %s.", wait->before,
					   zkl_lock_label(wait->name)),
			 wait->by_lock_timeout ?
			 errhint("The setting lock_timeout ended the wait.") : 0));
}

/* Why is there no answer? */
static char *
describe_trouble(void)
{
	const char *trouble = zkl_trouble_text();

	if (pg_atomic_read_u32(&zkl_shared->worker_pid) == 0)
		return pstrdup("The zklock worker is not running.");
	if (zkl_now() < zkl_word_deadline(pg_atomic_read_u64(&zkl_shared->lease)))
		return psprintf("The coordinator has not answered this request yet.%s%s",
						trouble != NULL ? " The worker reports: " : "",
						trouble != NULL ? zkl_text_for_message(trouble) : "");
	if (trouble != NULL)
		return zkl_text_for_message(trouble);
	return psprintf("There is no answer from zklock.hosts (\"%s\").", zkl_text_for_message(zkl_hosts));
}

/*
 * Is zklock.commit_margin the reason why a granted lock is not handed out? A small margin stands
 * in the way only when heartbeats fail, and then the coordinator is the reason.
 */
static bool
margin_is_in_the_way(const Wait *wait, ZklTime now)
{
	ZklTime		left = zkl_word_deadline(pg_atomic_read_u64(&zkl_shared->lease)) - now;
	ZklTime		margin = ZKL_MS(zkl_commit_margin);

	return wait->phase != ZKL_PHASE_WANTED && left > 0 && left <= margin &&
		margin >= (ZklTime) pg_atomic_read_u64(&zkl_shared->health.timeout) / 4;
}

static void
report_margin(int elevel, const Wait *wait, ZklTime now)
{
	ZklTime		left = zkl_word_deadline(pg_atomic_read_u64(&zkl_shared->lease)) - now;

	ereport(elevel,
			(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
			 errmsg("%s cannot be acquired while the lease is shorter than zklock.commit_margin",
					zkl_lock_label(wait->name)),
			 errdetail("%ld ms of the lease are left, and zklock.commit_margin is %d ms.",
					   (long) (Max(left, 0) / 1000), zkl_commit_margin),
			 errhint("Lower zklock.commit_margin, or raise zklock.session_timeout.")));
}

/* Returns for how long a granted request is still withheld, because the coordinator has lost writes. */
static ZklTime
withheld_for(const Wait *wait)
{
	ZklTime		until = wait->phase == ZKL_PHASE_HELD ? (ZklTime) pg_atomic_read_u64(&zkl_shared->no_grants_until) : 0;

	return until != 0 ? until - zkl_now() : 0;
}

static void
report_withheld(int elevel, const Wait *wait)
{
	ereport(elevel,
			(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
			 errmsg("%s cannot be acquired yet, because %s has lost acknowledged writes",
					zkl_lock_label(wait->name), zkl_coordinator_name()),
			 errdetail("Another server may still rely on the lock. Locks are granted again in %ld ms.",
					   (long) (Max(withheld_for(wait), 0) / 1000))));
}

static void
raise_unavailable(Wait *wait)
{
	ZklTime		now = zkl_now();
	bool		has_lease = now < zkl_word_deadline(pg_atomic_read_u64(&zkl_shared->lease));

	count_timeout(wait);
	if (withheld_for(wait) > 0)
		report_withheld(ERROR, wait);
	if (margin_is_in_the_way(wait, now))
		report_margin(ERROR, wait, now);

	/*
	 * With so little time, and a lease, there is no telling whether anything
	 * is wrong.
	 */
	if (has_lease && !wait->try && wait->timeout > 0 && wait->timeout < TRY_TIMEOUT_MS)
		ereport(ERROR,
				(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
				 errmsg("%s did not answer the request for %s within %d ms",
						zkl_coordinator_name(), zkl_lock_label(wait->name), wait->timeout),
				 errdetail("The latest heartbeat took %.1f ms.",
						   pg_atomic_read_u64(&zkl_shared->health.heartbeat_took) / 1000.0),
				 wait->by_lock_timeout ?
				 errhint("The setting lock_timeout ended the wait. Set it to at least one second.") :
				 errhint("Use a timeout of at least one second, or a try function, which waits only for %s.",
						 zkl_coordinator_name())));
	ereport(ERROR,
			(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
			 errmsg("could not reach %s for %s within %d ms",
					zkl_coordinator_name(), zkl_lock_label(wait->name),
					wait->timeout == 0 ? TRY_TIMEOUT_MS : wait->timeout),
			 errdetail("%s", describe_trouble()),
			 errhint("Check the %s servers and zklock.hosts; the server log has the worker's messages.",
					 zkl_coordinator_name())));
}

/* What is in the way? NULL when that is not known. */
static char *
describe_wait(const Wait *wait, ZklEntry *entry)
{
	char	   *holder = describe_holder(entry);
	int			ahead = pg_atomic_read_u32(&entry->ahead);

	if (wait->turn)
		return psprintf("%d other clients are waiting for a lease.", ahead);
	if (wait->permits > 0 && ahead > 0)
		return psprintf("%d of %d leases are taken.%s%s", Min(ahead, wait->permits), wait->permits,
						holder != NULL ? " " : "", holder != NULL ? holder : "");
	if (holder != NULL && ahead > 1)
		return psprintf("%s %d contenders are ahead.", holder, ahead);
	if (holder == NULL && ahead > 0)
		return psprintf("%d contenders are ahead.", ahead);
	return holder;
}

static void
raise_timeout(Wait *wait, ZklEntry *entry)
{
	char	   *detail = describe_wait(wait, entry);

	count_timeout(wait);
	ereport(ERROR,
			(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
			 wait->timeout == 0 ?
			 errmsg("%s is taken", zkl_lock_label(wait->name)) :
			 errmsg("could not obtain %s within %d ms",
					zkl_lock_label(wait->name), wait->timeout),
			 detail != NULL ? errdetail("%s", detail) : 0,
			 wait->by_lock_timeout ?
			 errhint("The setting lock_timeout ended the wait.") : 0));
}

const char *
zkl_how_to_free_locks(void)
{
	int			staying = 0;

	for (int i = 0; i < zkl_nholds; i++)
		staying += zkl_hold_stays(&zkl_holds[i]) && zkl_holds[i].backend_count == 0;
	if (staying == 0)
		return "Release locks";
	if (staying == zkl_nholds)
		return "Run COMMIT to free the locks that this transaction keeps until it ends";
	return "Release backend-level locks and run COMMIT to free those that this transaction keeps until it ends";
}

/* Returns the text as one word for a POSIX shell. */
static char *
quote_for_shell(const char *text)
{
	StringInfoData word;

	initStringInfo(&word);
	for (; *text != '\0'; text++)
	{
		if (*text == '\'')
			appendStringInfoString(&word, "'\\'");
		appendStringInfoChar(&word, *text);
	}
	return psprintf("'%s'", word.data);
}

static void
raise_failed(Wait *wait, ZklEntry *entry)
{
	char	   *name = zkl_text_for_message(wait->name);
	ZklHold    *hold;

	pg_read_barrier();
	switch (entry->refusal)
	{
		case ZKL_REFUSAL_BUDGET:
			ereport(ERROR,
					(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
					 errmsg("too many locks for one %s session", zkl_coordinator_name()),
					 errdetail("Adding lock \"%s\" could make the %s session too large for the ensemble to end it.",
							   name, zkl_coordinator_name()),
					 errhint("%s, or use shorter names.", zkl_how_to_free_locks())));
			break;
		case ZKL_REFUSAL_COUNTER:
			ereport(ERROR,
					(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
					 errmsg("sequence numbers of lock \"%s\" are exhausted", name),
					 errdetail("%s numbers the contenders of a lock up to 2147483647. Equal or negative numbers would allow two holders.",
							   zkl_coordinator_name()),
					 errhint("When no client uses the lock, delete its directory to restart the numbers at 0: zkCli.sh delete %s",
							 quote_for_shell(psprintf("%s/%s", zkl_text_for_message(zkl_root), name)))));
			break;
		case ZKL_REFUSAL_TIE:
			ereport(ERROR,
					(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
					 errmsg("two contenders for lock \"%s\" have the same sequence number", name),
					 errdetail("Their order is undefined. The servers of the ensemble have different data, or a client has chosen its own sequence number."),
					 errhint("Try again, and look for \"Digests are not matching\" in the logs of %s, version 3.6 or later.",
							 zkl_coordinator_name())));
			break;
		case ZKL_REFUSAL_LONG_NAME:
			ereport(ERROR,
					(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
					 errmsg("name of a contender for lock \"%s\" is too long", name),
					 errdetail("Another client has created a node with a name of more than %d bytes in the lock's directory.",
							   ZKL_NODE_SIZE - 1)));
			break;
		case ZKL_REFUSAL_NO_WRITER:

			/*
			 * this may be the first sign that the write lock is lost: look
			 * again
			 */
			zkl_guard_refresh();
			hold = zkl_holds_find_mode(wait->name, ZKL_MODE_WRITE);
			if (hold != NULL)
				zkl_guard_raise(hold);
			break;
		case ZKL_REFUSAL_DENIED:
			ereport(ERROR,
					(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					 errmsg("%s denies access to lock \"%s\"", zkl_coordinator_name(), name),
					 errdetail("%s", zkl_text_for_message(entry->refusal_text)),
					 zkl_errhint_access()));
			break;
		case ZKL_REFUSAL_OTHER:
		case ZKL_REFUSAL_NONE:
			break;
	}
	ereport(ERROR,
			(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
			 errmsg("%s refused lock \"%s\"", zkl_coordinator_name(), name),
			 errdetail("%s", zkl_text_for_message(entry->refusal_text))));
}

/* Whoever has just given back all that he may have can have as much again. */
static int
take_entry(void)
{
	static uint32 wait_event = 0;
	ZklTime		until = zkl_now() + ROOM_WITHIN;
	int			entryno;

	while ((entryno = zkl_quota_take_entry(zkl_now() < until, zkl_how_to_free_locks)) < 0)
		zkl_sleep(ROOM_POLL_MS, &wait_event, "ZklockAcquire");
	return entryno;
}

/* Take an entry for the request and fill it in. It is pending, but the worker does not see it yet. */
static ZklEntry *
fill_entry(Wait *wait, bool speculative)
{
	ZklEntry   *entry;
	char		database[64];
	char		user[64];
	char		application[64];
	int			push_signal = zkl_guard_signal();

	/* A loss is reported where the catalog cannot be read. */
	zkl_load_conversions();

	/* all that can fail comes before the entry is taken */
	zkl_copy_as_utf8(database, sizeof(database), get_database_name(MyDatabaseId));
	zkl_copy_as_utf8(user, sizeof(user), GetUserNameFromId(GetUserId(), true));
	zkl_copy_as_utf8(application, sizeof(application), application_name);

	/* A call that can wait has checked its allowance before. */
	if (is_nowait(wait) && zkl_quota_delay(wait->name, true) > 0)
		zkl_quota_raise_new_names(false);

	wait->entryno = take_entry();
	zkl_pending_add(wait->entryno);
	entry = &zkl_shared->entries[wait->entryno];
	entry->pid = MyProcPid;
	entry->procno = MyProcNumber;
	entry->push_signal = push_signal;
	entry->mode = wait->mode;
	/* a downgrade waits for nobody */
	entry->try = wait->downgrade == NULL && (is_nowait(wait) || speculative);
	entry->permits = wait->permits;
	entry->beside[0] = '\0';
	entry->inherited_token = 0;
	if (wait->downgrade != NULL)
	{
		/*
		 * its name stays as long as it is held; if it is lost meanwhile the
		 * worker will not find it
		 */
		strlcpy(entry->beside, zkl_shared->entries[wait->downgrade->entryno].saved.contender,
				sizeof(entry->beside));
		entry->inherited_token = wait->downgrade->token;
	}
	strlcpy(entry->name, wait->name, sizeof(entry->name));
	strlcpy(entry->database, database, sizeof(entry->database));
	strlcpy(entry->user, user, sizeof(entry->user));
	strlcpy(entry->application, application, sizeof(entry->application));
	zkl_format_now(entry->since, sizeof(entry->since));
	entry->wait_start = wait->start;
	pg_atomic_write_u32(&entry->levels, wait->xact_level ? ZKL_LEVEL_XACT : ZKL_LEVEL_BACKEND);
	wait->speculative = speculative;
	wait->asked = false;
	wait->logged = WAIT_NOT_LOGGED;
	return entry;
}

ZklEntry *
zkl_wait_speculate(Wait *wait)
{
	ZklEntry   *entry = fill_entry(wait, true);

	pg_atomic_write_u32(&entry->flags, ZKL_FLAG_SPECULATIVE);
	zkl_entry_stage(wait->entryno);
	return entry;
}

/* Is a grant worth handing out: does it last beyond the commit margin? */
static bool
grant_is_good(ZklEntry *entry)
{
	uint64		word = pg_atomic_read_u64(&zkl_shared->lease);

	return entry->generation == zkl_word_generation(word) &&
		zkl_now() + ZKL_MS(zkl_commit_margin) < zkl_word_deadline(word);
}

/* Sleep until the worker says something, at most "ms". */
static void
sleep_on_latch(long ms)
{
	static uint32 wait_event = 0;

	zkl_sleep(ms, &wait_event, "ZklockAcquire");
}

static void
say_what_is_waited_for(void *wait)
{
	errcontext("while waiting for %s", ((Wait *) wait)->label);
}

/*
 * The same where a cancel, or statement_timeout, is likely to come: its message says nothing
 * of a lock. The label is made before, since an error is no time to look into the catalog.
 */
static void
sleep_for(Wait *wait, long ms)
{
	ErrorContextCallback context = {
		.previous = error_context_stack, .callback = say_what_is_waited_for, .arg = wait
	};

	if (wait->label == NULL)
		wait->label = zkl_lock_label(wait->name);
	/* PG_CATCH takes it off when an error does not come back here */
	error_context_stack = &context;
	sleep_on_latch(ms);
	error_context_stack = context.previous;
}

/* Ask who holds the lock; an earlier answer is forgotten. */
static void
begin_to_ask(int index)
{
	ZklEntry   *entry = &zkl_shared->entries[index];

	pg_atomic_fetch_and_u32(&entry->flags, ~(ZKL_FLAG_ASKED | ZKL_FLAG_ANSWERED));
	pg_atomic_fetch_or_u32(&entry->flags, ZKL_FLAG_ASKED);
	zkl_ring_doorbell(index);
}

/* Ask, and give the worker a moment to find out. */
static void
ask_holder(int index, ZklTime until)
{
	ZklEntry   *entry = &zkl_shared->entries[index];

	begin_to_ask(index);
	while ((pg_atomic_read_u32(&entry->flags) & ZKL_FLAG_ANSWERED) == 0 && zkl_now() < until)
		sleep_on_latch((until - zkl_now()) / 1000);
}

/*
 * log_lock_waits: PostgreSQL logs a wait for longer than deadlock_timeout; so do we,
 * with the holder's server, for which the worker is asked first.
 */
static void
log_wait(Wait *wait, ZklEntry *entry, ZklTime now)
{
	ZklTime		log_at = wait->start + ZKL_MS(DeadlockTimeout);
	bool		answered = (pg_atomic_read_u32(&entry->flags) & ZKL_FLAG_ANSWERED) != 0;
	char	   *holder;

	if (wait->logged == WAIT_NOT_LOGGED && now >= log_at)
	{
		begin_to_ask(wait->entryno);
		wait->logged = WAIT_LOG_ASKED;
	}
	else if (wait->logged == WAIT_LOG_ASKED && (answered || now >= log_at + ZKL_MS(ASK_BEFORE_MS)))
	{
		wait->logged = WAIT_LOGGED;
		holder = describe_holder(entry);
		ereport(LOG,
				(errmsg("zklock: process %d still waiting for %s after %ld ms", MyProcPid,
						zkl_lock_label(wait->name), (long) ((now - wait->start) / 1000)),
				 holder != NULL ? errdetail("%s %u contenders are ahead.", holder,
											pg_atomic_read_u32(&entry->ahead)) :
				 errdetail("%u contenders are ahead.", pg_atomic_read_u32(&entry->ahead))));
	}
}

/*
 * A wait may be as long as its caller wants. That nobody can answer him he hears at once, or
 * he would look for a holder. The log has it from the worker.
 */
static void
tell_trouble(Wait *wait, ZklTime now)
{
	bool		has_lease = now < zkl_word_deadline(pg_atomic_read_u64(&zkl_shared->lease));
	bool		by_margin = wait->phase == ZKL_PHASE_HELD && margin_is_in_the_way(wait, now);
	bool		by_loss = withheld_for(wait) > 0;
	bool		is_well = has_lease && !by_margin && !by_loss;

	if (is_well)
		wait->told_trouble = false;
	/* to a client that does not read, a message could take for ever */
	if (is_well || wait->told_trouble || now < wait->start + ZKL_MS(TROUBLE_AFTER_MS) ||
		!zkl_client_can_hear(0))
		return;
	wait->told_trouble = true;
	if (by_loss)
		report_withheld(NOTICE, wait);
	else if (by_margin)
		report_margin(NOTICE, wait, now);
	else
		ereport(NOTICE,
				(errmsg("%s cannot be acquired until %s answers", zkl_lock_label(wait->name), zkl_coordinator_name()),
				 errdetail("%s", describe_trouble())));
}

WaitStep
zkl_wait_check(Wait *wait, ZklEntry *entry)
{
	wait->phase = pg_atomic_read_u32(&entry->phase);
	pg_read_barrier();

	/*
	 * This one or one before it, such as the turn by which we wait for a
	 * permit. Who has that now must not find what else we ask for in the way,
	 * since each would wait for the other.
	 */
	if (zkl_pending_is_lost())
		return WAIT_AGAIN;
	switch (wait->phase)
	{
		case ZKL_PHASE_HELD:
			return grant_is_good(entry) && withheld_for(wait) <= 0 ? WAIT_GRANTED : WAIT_ON;
		case ZKL_PHASE_BUSY:
			if (wait->try || wait->speculative)
				return WAIT_TAKEN;
			ask_holder(wait->entryno, zkl_now() + ZKL_MS(ASK_AFTER_BUSY_MS));
			raise_timeout(wait, entry);
			break;
		case ZKL_PHASE_FAILED:
			/* open requests need more of the budget than granted ones */
			if (wait->speculative && entry->refusal == ZKL_REFUSAL_BUDGET)
				return WAIT_TAKEN;
			raise_failed(wait, entry);
			break;
		default:
			break;
	}
	return WAIT_ON;
}

/*
 * The wait is over. Which contender is in the way says nothing while the coordinator does
 * not answer. And "taken" must not be said of a lock that nobody was seen to hold: a job
 * would believe that another server is at it.
 */
static void
raise_too_late(Wait *wait, ZklEntry *entry, ZklTime now)
{
	uint64		word = pg_atomic_read_u64(&zkl_shared->lease);

	if (wait->phase == ZKL_PHASE_WANTED && now < zkl_word_deadline(word) && !entry->try &&
		(pg_atomic_read_u32(&entry->queued) || wait->seen_taken))
		raise_timeout(wait, entry);
	/* The wait for the allowance has left the coordinator too little time. */
	if (wait->phase == ZKL_PHASE_WANTED && now < zkl_word_deadline(word) && throttled_at != 0 &&
		now - throttled_at < ZKL_MS(TRY_TIMEOUT_MS))
	{
		count_timeout(wait);
		zkl_quota_raise_new_names(true);
	}
	if (wait->phase == ZKL_PHASE_WANTED && now < zkl_word_deadline(word) && !wait->try &&
		wait->timeout > 0 && wait->before > 0 && now - wait->start < ZKL_MS(TRY_TIMEOUT_MS))
		raise_not_all(wait);
	raise_unavailable(wait);
}

/*
 * How long may the wait sleep? Does what is due by now: ask for the holder before the
 * timeout, log a wait that is long, raise the error of one that is too long.
 */
static ZklTime
do_what_is_due(Wait *wait, ZklEntry *entry)
{
	ZklTime		now = zkl_now();
	ZklTime		left = wait->deadline == 0 ? ZKL_MS(1000) : wait->deadline - now;

	if (left <= 0)
		raise_too_late(wait, entry, now);
	tell_trouble(wait, now);
	if (wait->deadline != 0 && !wait->asked)
	{
		ZklTime		ask_at = wait->deadline -
			Min(ZKL_MS(ASK_BEFORE_MS), ZKL_MS(wait->timeout) / 2);

		if (now >= ask_at)
		{
			wait->asked = true;
			begin_to_ask(wait->entryno);
		}
		else
			left = Min(left, ask_at - now);
	}
	if (log_lock_waits && wait->logged < WAIT_LOGGED)
	{
		log_wait(wait, entry, now);
		left = Min(left, wait->logged == WAIT_LOG_ASKED ? ZKL_MS(ASK_BEFORE_MS) :
				   Max(wait->start + ZKL_MS(DeadlockTimeout) - now, 0));
	}
	left = Min(left, zkl_deadlock_watch(now) - now);
	return Min(Max(left, 0), ZKL_MS(1000));
}

void
zkl_wait_sleep(Wait *wait, ZklEntry *entry)
{
	sleep_for(wait, (do_what_is_due(wait, entry) + 999) / 1000);
	zkl_guard_check();
}

void
zkl_wait_pause(Wait *wait, ZklTime longest)
{
	tell_trouble(wait, zkl_now());
	sleep_for(wait, Min(longest, ZKL_MS(PAUSE_MAX_MS)) / 1000);
	zkl_guard_check();
}

/*
 * Can whoever waits like this wait for itself? Nobody waits for the holder of one permit; the
 * turn at a semaphore is held while one waits for a permit.
 */
static bool
can_deadlock(const Wait *wait)
{
	return !wait->try && wait->timeout != 0 && wait->permits == 0 && !wait->turn &&
		wait->downgrade == NULL;
}

/* Report a wait for the allowance as other waits are reported. "*logged" is set once the log has it. */
static void
report_throttling(Wait *wait, ZklTime now, bool *logged)
{
	if (log_lock_waits && !*logged && now >= wait->start + ZKL_MS(DeadlockTimeout))
	{
		*logged = true;
		ereport(LOG,
				(errmsg("zklock: process %d still waiting for %s after %ld ms", MyProcPid,
						zkl_lock_label(wait->name), (long) ((now - wait->start) / 1000)),
				 errdetail(THROTTLED_DETAIL)));
	}
	if (!wait->told_throttling && now >= wait->start + ZKL_MS(TROUBLE_AFTER_MS) && zkl_client_can_hear(0))
	{
		wait->told_throttling = true;
		ereport(NOTICE,
				(errmsg("the request for %s is delayed", zkl_lock_label(wait->name)),
				 errdetail(THROTTLED_DETAIL)));
	}
}

/*
 * Wait until the role's allowance of new names permits the request, or raise 53400 at the deadline.
 * Returns false if an earlier grant of the call is lost meanwhile. Time alone restores the
 * allowance, so this wait is part of no deadlock.
 *
 * A downgrade creates no directory, and the request for a permit blocks the semaphore's queue with
 * its turn. Both may therefore use the reserve.
 */
static bool
wait_for_allowance(Wait *wait, ZklEntry *entry, bool *logged)
{
	bool		use_reserve = wait->downgrade != NULL || wait->permits > 0;
	ZklTime		delay;

	while ((delay = zkl_quota_delay(wait->name, use_reserve)) > 0)
	{
		ZklTime		now = zkl_now();
		ZklTime		left = wait->deadline == 0 ? delay : wait->deadline - now;

		if (left <= 0)
			zkl_quota_raise_new_names(true);
		if (throttled_since == 0)
			throttled_since = now;
		if (now - throttled_since >= SHARE_AFTER && zkl_quota_take_share(wait->name))
			break;
		pg_atomic_fetch_or_u32(&entry->flags, ZKL_FLAG_THROTTLED);
		report_throttling(wait, now, logged);
		zkl_wait_pause(wait, Min(delay, left));
		throttled_at = zkl_now();
		if (zkl_pending_is_lost())
			return false;
	}
	pg_atomic_write_u32(&entry->flags, 0);
	return true;
}

/* Ask for the lock and wait for it; a wait that fails is an error. */
static WaitStep
wait_for_grant(Wait *wait)
{
	ZklEntry   *entry = fill_entry(wait, false);
	bool		logged = false;
	WaitStep	step;

	if (!is_nowait(wait) && !wait_for_allowance(wait, entry, &logged))
		return WAIT_AGAIN;
	zkl_entry_submit(wait->entryno);
	if (can_deadlock(wait))
		zkl_deadlock_begin((int) (entry - zkl_shared->entries));
	while ((step = zkl_wait_check(wait, entry)) == WAIT_ON)
		zkl_wait_sleep(wait, entry);
	zkl_deadlock_end();
	if (step == WAIT_GRANTED && (logged || wait->logged == WAIT_LOGGED))
		ereport(LOG,
				(errmsg("zklock: process %d acquired %s after %ld ms", MyProcPid,
						zkl_lock_label(wait->name),
						(long) ((zkl_now() - wait->start) / 1000))));
	return step;
}

/* Wait for a lock that this backend holds, and that lapsed, to be certain again. */
static void
wait_for_lease(Wait *wait, ZklHold *hold)
{
	while (!grant_is_good(&zkl_shared->entries[hold->entryno]))
	{
		ZklTime		left = wait->deadline == 0 ? ZKL_MS(PAUSE_MAX_MS) : wait->deadline - zkl_now();

		zkl_guard_refresh();
		if (hold->loss != ZKL_LOSS_NONE)
			zkl_guard_raise(hold);
		if (left <= 0)
			raise_unavailable(wait);
		zkl_wait_pause(wait, left);
	}
}

/*
 * A procedure that waits has no snapshot by now, and takes one when it goes on.
 */
static void
warn_about_snapshot(bool xact_level)
{
	if (!IsolationUsesXactSnapshot() || !FirstSnapshotSet || warned_lxid == MyProc->ZKL_LXID ||
		!(IsTransactionBlock() || zkl_guard_is_called_by_code()))
		return;
	warned_lxid = MyProc->ZKL_LXID;
	ereport(WARNING,
			(errmsg("this transaction's snapshot is older than the lock"),
			 errdetail("It was taken before the lock was granted, so what the last holder wrote may not be visible in it."),
			 !zkl_backend_level ? errhint("Use READ COMMITTED.") :
			 xact_level ?
			 errhint("Use READ COMMITTED, or acquire the lock with zk_lock_acquire before BEGIN and release it after COMMIT.") :
			 errhint("Acquire the lock before BEGIN, or use READ COMMITTED.")));
}

/* How many permits of this semaphore ("name" with its suffix) does this backend hold? */
static int
count_permits(const char *name)
{
	int			permits = 0;

	for (const ZklHold *hold = NULL; (hold = zkl_holds_next(name, hold)) != NULL;)
		if (hold->mode == ZKL_MODE_PERMIT && hold->loss == ZKL_LOSS_NONE && hold->state != ZKL_HOLD_RELEASED)
			permits++;
	return permits;
}

/*
 * How many permits there are is what each caller says. If another says something
 * else, one of the two is wrong, and nobody can tell which.
 */
static void
warn_about_permits(const Wait *wait)
{
	ZklEntry   *entry;

	if (wait->permits == 0 || wait->entryno < 0)
		return;
	entry = &zkl_shared->entries[wait->entryno];
	if (pg_atomic_read_u32(&entry->ahead) == 0)
		return;
	ask_holder(wait->entryno, zkl_now() + ZKL_MS(ASK_AFTER_BUSY_MS));
	if ((pg_atomic_read_u32(&entry->flags) & ZKL_FLAG_ANSWERED) == 0)
		return;
	pg_read_barrier();
	if (entry->holder.permits == 0 || entry->holder.permits == wait->permits)
		return;
	ereport(WARNING,
			(errmsg("%s is used with different numbers of leases", zkl_lock_label(entry->name)),
			 errdetail("This call specifies %d, but server \"%s\", process %d specified %d.", wait->permits,
					   zkl_text_for_message(entry->holder.server), entry->holder.pid,
					   entry->holder.permits),
			 errhint("Use the same number in all clients. Each request is limited only by the number that it specifies.")));
}

/*
 * The hold that this acquire is one more of, or NULL: then it has to be asked for. Each
 * lease of a semaphore is asked for, unless one was not quite given back.
 */
static ZklHold *
find_hold(const Wait *wait)
{
	ZklHold    *hold = zkl_holds_find_mode(wait->name, wait->mode);

	return hold != NULL && wait->permits > 0 && hold->state != ZKL_HOLD_RELEASED ? NULL : hold;
}

/* It is not held in this mode. In another one? That is a downgrade, or an error. */
static void
check_other_mode(Wait *wait)
{
	ZklHold    *hold = wait->permits > 0 ? NULL : zkl_holds_find(wait->name);

	wait->downgrade = hold;
	if (hold == NULL || (wait->mode == ZKL_MODE_READ && hold->mode == ZKL_MODE_WRITE))
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("%s is held in another mode", zkl_lock_label(wait->name)),
			 errdetail("This backend holds it in mode \"%s\" and would wait for itself.",
					   zkl_mode_name(hold->mode)),
			 errhint("%s%s", zkl_hold_stays(hold) ? "End the transaction first." : "Release it first.",
					 hold->mode == ZKL_MODE_EXCLUSIVE ? " Only \"write\" can be downgraded, to \"read\"." : "")));
}

/* All that can be told before anybody is asked. */
static void
prepare(Wait *waits, int n)
{
	int			nrequests = 0;

	zkl_holds_reserve(n);
	zkl_guard_refresh();
	for (int i = 0; i < n; i++)
		supersede_lost(waits[i].name, waits[i].xact_level);
	zkl_guard_check();
	for (int i = 0; i < n; i++)
	{
		waits[i].hold = find_hold(&waits[i]);
		if (waits[i].hold != NULL)
			continue;
		check_other_mode(&waits[i]);
		nrequests++;
	}
	if (nrequests > 1)
		zkl_quota_check_room(nrequests, zkl_how_to_free_locks);
}

WaitStep
zkl_wait_for_one(Wait *wait)
{
	if (wait->before > 0)
		restart_clock(wait);
	if (wait->hold != NULL)
	{
		wait_for_lease(wait, wait->hold);
		return WAIT_GRANTED;
	}
	/* the turn at a semaphore is for who has to ask for a permit */
	if (wait->turn && (wait + 1)->hold != NULL)
		return WAIT_GRANTED;
	return wait_for_grant(wait);
}

/* All are granted: make holds of them, but for the turn at a semaphore. */
static void
hold_all(Wait *waits, int n)
{
	zkl_holds_drop_superseded();	/* which moves holds */
	/* if this fails, the end of the transaction drops holds without counts */
	for (int i = n - 1; i >= 0; i--)
	{
		Wait	   *wait = &waits[i];

		if (wait->turn)
			continue;
		wait->hold = wait->entryno < 0 ? find_hold(wait) :
			zkl_holds_add(wait->name, wait->entryno, wait->mode,
						  zkl_shared->entries[wait->entryno].token);
		zkl_hold_reserve_level(wait->hold);
	}
	for (int i = 0; i < n; i++)
		if (!waits[i].turn)
			zkl_hold_count_acquire(waits[i].hold, waits[i].xact_level);
}

/*
 * Acquire all of these or none; false when a try found one taken. Their names rise. Whatever
 * ends it by an error, what it asked for is let go on the way out.
 */
static bool
request_all(Wait *waits, int n)
{
	volatile WaitStep step;

	throttled_since = throttled_at = 0;
	PG_TRY();
	{
		do
		{
			for (int i = 0; i < n; i++)
			{
				waits[i].entryno = -1;
				waits[i].seen_taken = false;
			}
			prepare(waits, n);
			step = zkl_wait_for_all(waits, n);
			if (step == WAIT_GRANTED)
			{
				bool		granted = false;

				for (int i = 0; i < n; i++)
					granted |= waits[i].entryno >= 0 && !waits[i].turn;

				/*
				 * A cancel is served behind a warning: while all is pending
				 * still, so that it is let go.
				 */
				warn_about_permits(&waits[n - 1]);
				if (granted)
					warn_about_snapshot(waits[0].xact_level);
				hold_all(waits, n);
				if (granted)
					zkl_guard_granted();
			}
			else
				zkl_holds_restore_superseded();
			/* or the turn at a semaphore, which has served */
			zkl_pending_let_go();
			/* again within the same deadline */
		} while (step == WAIT_AGAIN);
	}
	PG_CATCH();
	{
		zkl_pending_let_go();
		zkl_deadlock_end();
		PG_RE_THROW();
	}
	PG_END_TRY();
	return step == WAIT_GRANTED;
}

/* The same, unless the configuration forbids it. */
static bool
acquire(Wait *waits, int n)
{
	zkl_require_valid_config();
	zkl_refuse_standby();
	if (!waits[0].xact_level)
		zkl_refuse_backend_level();
	return request_all(waits, n);
}

int64
zkl_acquire_for_job(const char *name, bool xact_level)
{
	Wait		wait = {.name = name, .mode = ZKL_MODE_EXCLUSIVE, .xact_level = xact_level};

	begin_wait(&wait, true, 0);
	zkl_require_valid_config();
	zkl_refuse_standby();
	return request_all(&wait, 1) ? wait.hold->token : 0;
}

int64
zkl_acquire(const char *name, ZklMode mode, bool xact_level, bool try, int timeout)
{
	Wait		wait = {.name = name, .mode = mode, .xact_level = xact_level};

	begin_wait(&wait, try, timeout);
	return acquire(&wait, 1) ? wait.hold->token : 0;
}

bool
zkl_acquire_several(const char *const *names, int n, ZklMode mode, bool xact_level, bool try,
					int timeout, int64 *tokens)
{
	Wait	   *waits = palloc0(n * sizeof(Wait));

	for (int i = 0; i < n; i++)
	{
		Assert(i == 0 || strcmp(names[i - 1], names[i]) < 0);
		begin_wait(&waits[i], try, timeout);
		waits[i].name = names[i];
		waits[i].mode = mode;
		waits[i].xact_level = xact_level;
		waits[i].before = i;
		waits[i].together = n;
		waits[i].deadline = waits[0].deadline;
	}
	if (!acquire(waits, n))
		return false;
	for (int i = 0; i < n; i++)
		tokens[i] = waits[i].hold->token;
	return true;
}

/*
 * Curator's two steps: a mutex puts requests that want to wait for a permit in order, and
 * the one that has it waits until fewer than "permits" nodes are before its own. A request
 * that does not want to wait needs no turn: either so many nodes are there, or its own
 * comes among the first (queue.h says why that is no permit too many). A try that had to
 * queue for the mutex could come back with no answer, and none is not "taken".
 */
int64
zkl_acquire_permit(const char *semaphore, int permits, bool try, int timeout)
{
	char		turn[ZKL_NAME_MAX + 1];
	char		name[ZKL_NAME_MAX + 1];
	Wait		waits[] = {
		{.name = turn, .mode = ZKL_MODE_EXCLUSIVE, .turn = true},
		{.name = name, .mode = ZKL_MODE_PERMIT, .permits = permits}
	};
	bool		needs_turn = !try && timeout != 0;
	int			held;

	snprintf(turn, sizeof(turn), "%s" ZKL_SEMAPHORE_LOCKS, semaphore);
	snprintf(name, sizeof(name), "%s" ZKL_SEMAPHORE_LEASES, semaphore);
	/* a lease that is lost is none that this backend holds */
	zkl_guard_refresh();
	held = count_permits(name);
	if (held >= permits && try)
		return 0;
	if (held >= permits)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this backend holds all leases of %s", zkl_lock_label(name)),
				 errdetail("It holds %d and would wait for itself.", held),
				 errhint("Release one first.")));

	begin_wait(&waits[0], try, timeout);
	begin_wait(&waits[1], try, timeout);
	waits[1].deadline = waits[0].deadline;
	if (!acquire(needs_turn ? waits : &waits[1], needs_turn ? 2 : 1))
		return 0;
	return waits[1].hold->token;
}
