/*-------------------------------------------------------------------------
 *
 * inquire.c
 *	  What a backend asks of the coordinator: the asker's side of the desks.
 *
 * See desk.h; the worker's side is in worker/desks.c.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/latch.h"

#include "backend/holds.h"
#include "backend/inquire.h"
#include "backend/latch.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "common/clock.h"
#include "common/compat.h"
#include "common/errors.h"
#include "common/settings.h"
#include "shared/shmem.h"

/* The longest wait for a free mailbox while the coordinator answers other backends, in ms. */
#define QUEUEING_MAX_MS		60000

/* The first and the longest pause before a throttled query is repeated. */
#define FIRST_PAUSE			ZKL_MS(100)
#define LONGEST_PAUSE		ZKL_MS(1000)

/* Our use of a desk, ASKED. */
static uint64 my_word;

/* Set during zkl_inquire_briefly(), and 0 otherwise. */
static ZklTime stops_for_interrupt_at = 0;

static bool
must_stop(ZklTime now, ZklTime until)
{
	return now >= until || (stops_for_interrupt_at != 0 && now >= stops_for_interrupt_at && (QueryCancelPending || ProcDiePending));
}

/* Take a free desk, from "first" on and before "end", and with it ask what is on our slip. */
static ZklDesk *
take_desk(int first, int end)
{
	for (int i = first; i < end; i++)
	{
		uint64		word = pg_atomic_read_u64(&zkl_desks[i].word);

		if (zkl_desk_state(word) != ZKL_DESK_FREE)
			continue;
		my_word = zkl_desk_word(zkl_desk_generation(word), MyProcNumber, ZKL_DESK_ASKED);
		if (pg_atomic_compare_exchange_u64(&zkl_desks[i].word, &word, my_word))
			return &zkl_desks[i];
	}
	return NULL;
}

/* On error and at exit. */
static void
leave_desk(int code, Datum arg)
{
	ZklDesk    *desk = (ZklDesk *) DatumGetPointer(arg);
	uint64		expected = my_word;

	/*
	 * the worker may be at it, or may just have finished, or have taken it
	 * back
	 */
	if (!pg_atomic_compare_exchange_u64(&desk->word, &expected,
										zkl_desk_with_state(my_word, ZKL_DESK_ABANDONED)))
		zkl_desk_clear(desk, zkl_desk_with_state(my_word, ZKL_DESK_ANSWERED));
	zkl_wake_worker();
}

/* Sleep for "ms" or until the latch is set, but not beyond "until". */
static void
wait_a_little(ZklTime until, int ms)
{
	static uint32 wait_event = 0;

	zkl_sleep(Min((until - zkl_now()) / 1000, ms), &wait_event, "ZklockInquiry");
}

static void
raise_no_answer(const ZklQuestion *question, int timeout)
{
	const char *trouble = zkl_trouble_text(ZKL_TROUBLES_OF_ERRORS);

	ereport(ERROR,
			(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
			 errmsg("%s did not answer a query about %s within %d ms", zkl_coordinator_name(),
					question->kind == ZKL_QUESTION_LIST_LOCKS ? "its locks" :
					question->note.kind == ZKL_NOTE_MEMBER ? "its servers" :
					question->kind == ZKL_QUESTION_LIST_JOBS || question->kind == ZKL_QUESTION_HOLDERS ? "its jobs" :
					zkl_lock_label(question->name), timeout),
			 trouble != NULL ? errdetail("%s", zkl_text_for_message(trouble)) : 0,
			 errhint("Check the %s servers and zklock.hosts, and see the server log for the messages of the zklock worker.",
					 zkl_coordinator_name())));
}

/* Copy the answer at our desk; false when the desk was taken back before we had it. */
static bool
copy_answer(ZklDesk *desk, ZklDesk *answer)
{
	uint64		word = zkl_desk_with_state(my_word, ZKL_DESK_ANSWERED);
	int			nrows;
	int			nitems;

	pg_read_barrier();
	nrows = Min(Max(*(const volatile int *) &desk->nrows, 0), ZKL_ANSWER_ROWS);
	nitems = Min(Max(*(const volatile int *) &desk->nitems, 0), ZKL_LIST_ITEMS);
	memcpy(answer, desk, offsetof(ZklDesk, rows) + Max(nrows * sizeof(ZklContenderRow), nitems * sizeof(ZklListItem)));

	/*
	 * a full barrier: what was copied is this use's if the desk still was
	 * ours
	 */
	return pg_atomic_compare_exchange_u64(&desk->word, &word, zkl_desk_cleared(word));
}

/* Wait for the answer at our desk and copy it; false as above, or at the deadline. */
static bool
wait_for_answer(ZklDesk *desk, ZklDesk *answer, ZklTime until)
{
	uint64		answered = zkl_desk_with_state(my_word, ZKL_DESK_ANSWERED);
	uint64		word;

	while ((word = pg_atomic_read_u64(&desk->word)) == my_word)
	{
		if (must_stop(zkl_now(), until))
		{
			leave_desk(0, PointerGetDatum(desk));
			return false;
		}
		wait_a_little(until, 100);
	}
	return word == answered && copy_answer(desk, answer);
}

/* Return a number that changes whenever the coordinator answers a query of this server. */
static uint32
count_answers(void)
{
	uint32		sum = 0;

	for (int i = 0; i < ZKL_DESKS; i++)
		sum += *(const volatile uint32 *) &zkl_desks[i].answers;
	return sum;
}

/*
 * Wait for a free mailbox and take it. Time in which the coordinator answers other backends is
 * not its failure, so each such answer moves the deadline *until to "timeout" ms from then,
 * unless that is 0. Returns NULL at the deadline, or after QUEUEING_MAX_MS.
 */
static ZklDesk *
queue_for_desk(int first, ZklTime *until, int timeout)
{
	ZklTime		start = zkl_now();
	uint32		answers = count_answers();
	ZklDesk    *desk;

	while ((desk = take_desk(first, ZKL_DESKS - ZKL_DESKS_DEADLOCKS)) == NULL)
	{
		ZklTime		now = zkl_now();
		uint32		before = answers;

		if (must_stop(now, *until) || now - start >= ZKL_MS(QUEUEING_MAX_MS))
			return NULL;

		/*
		 * A mailbox may be free only for a moment. A long wait means that
		 * many backends poll.
		 */
		wait_a_little(*until, now - start < ZKL_MS(500) ? 5 : 20);
		answers = count_answers();
		if (answers != before && timeout > 0)
			*until = zkl_now() + ZKL_MS(timeout);
	}
	return desk;
}

/* Notify the worker and wait for the answer. An error or an exit gives up the mailbox. */
static bool
query_at_desk(ZklDesk *desk, ZklDesk *answer, ZklTime until)
{
	bool		answered;

	PG_ENSURE_ERROR_CLEANUP(leave_desk, PointerGetDatum(desk));
	{
		zkl_wake_worker();
		answered = wait_for_answer(desk, answer, until);
	}
	PG_END_ENSURE_ERROR_CLEANUP(leave_desk, PointerGetDatum(desk));
	return answered;
}

/* Returns NULL if there is no answer by *until, which queue_for_desk() can move. */
static ZklDesk *
query_once(const ZklQuestion *question, int first, ZklTime *until, int timeout)
{
	ZklDesk    *answer = palloc(sizeof(ZklDesk));
	ZklDesk    *desk;

	zkl_slips[MyProcNumber].question = *question;
	while ((desk = queue_for_desk(first, until, timeout)) != NULL)
	{
		if (query_at_desk(desk, answer, *until))
			return answer;
		if (must_stop(zkl_now(), *until))
			break;
	}
	return NULL;
}

/* Sleeps until "end". Returns false if the query must stop before that. */
static bool
pause_until(ZklTime end)
{
	while (!must_stop(zkl_now(), end))
		wait_a_little(end + ZKL_MS(1), 100);
	return zkl_now() >= end;
}

/*
 * Like query_once(), but repeats a query that the coordinator has throttled, because the caller may be about
 * to record finished work. The pauses grow, so that an overloaded node gets few requests. If the time runs
 * out, the result is the last refusal, which names the cause.
 */
static ZklDesk *
query(const ZklQuestion *question, int first, ZklTime *until, int timeout)
{
	ZklDesk    *answer = query_once(question, first, until, timeout);
	ZklTime		pause = FIRST_PAUSE;

	while (answer != NULL && answer->throttled)
	{
		ZklTime		repeat_at = zkl_now() + pause;
		ZklDesk    *next;

		if (repeat_at >= *until || !pause_until(repeat_at))
			break;
		next = query_once(question, first, until, 0);
		if (next == NULL)
			break;
		pfree(answer);
		answer = next;
		pause = Min(2 * pause, LONGEST_PAUSE);
	}
	return answer;
}

/*
 * Return the time limit for a query, in ms. The worker can need a large part of the session timeout
 * to leave a silent node or to log in, and locks are kept meanwhile. The holder of a job's lock waits
 * as long for the job's records. Otherwise a finished tick would stay open, or a tick would be
 * claimed and not run.
 */
static int
limit_for(const ZklQuestion *question, int timeout)
{
	if ((question->kind != ZKL_QUESTION_READ_NOTE && question->kind != ZKL_QUESTION_WRITE_NOTE) ||
		zkl_holds_find(question->name) == NULL || zkl_now() >= zkl_word_deadline(pg_atomic_read_u64(&zkl_shared->lease)))
		return timeout;
	return Max(timeout, (int) (pg_atomic_read_u64(&zkl_shared->health.timeout) / 1000));
}

ZklDesk *
zkl_inquire(const ZklQuestion *question, bool looks, int timeout)
{
	ZklTime		until;
	ZklDesk    *answer;

	timeout = limit_for(question, timeout);
	until = zkl_now() + ZKL_MS(timeout);
	zkl_require_valid_config();
	answer = query(question, looks ? ZKL_DESKS_OPERATORS : 0, &until, timeout);
	if (answer == NULL && zkl_now() >= until)
		raise_no_answer(question, timeout);
	if (answer == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("too many concurrent queries to %s", zkl_coordinator_name()),
				 errdetail("Queries of other backends kept this one waiting for %d ms.", QUEUEING_MAX_MS),
				 errhint("Run fewer jobs or monitoring queries at the same time.")));
	return answer;
}

ZklDesk *
zkl_inquire_quietly(const ZklQuestion *question, int timeout)
{
	ZklTime		until = zkl_now() + ZKL_MS(timeout);

	return query(question, ZKL_DESKS_OPERATORS, &until, timeout);
}

ZklDesk *
zkl_inquire_briefly(const ZklQuestion *question, ZklTime until, ZklTime interruptible_at)
{
	ZklDesk    *volatile answer = NULL;

	stops_for_interrupt_at = interruptible_at;
	PG_TRY();
	{
		if (!must_stop(zkl_now(), until))
			answer = query(question, ZKL_DESKS_OPERATORS, &until, 0);
	}
	PG_FINALLY();
	{
		stops_for_interrupt_at = 0;
	}
	PG_END_TRY();
	return answer;
}

/* ------------------------------------------------------------------------
 * Without waiting
 * ------------------------------------------------------------------------
 */

/* The desk at which we have asked, or NULL. */
static ZklDesk *my_desk = NULL;

void
zkl_inquiry_drop(void)
{
	ZklDesk    *desk = my_desk;

	my_desk = NULL;
	if (desk != NULL)
		leave_desk(0, PointerGetDatum(desk));
}

static void
drop_at_exit(int code, Datum arg)
{
	zkl_inquiry_drop();
}

bool
zkl_inquiry_begin(const ZklQuestion *question)
{
	static bool registered = false;

	Assert(my_desk == NULL);
	if (!registered)
	{
		on_shmem_exit(drop_at_exit, (Datum) 0);
		registered = true;
	}
	zkl_slips[MyProcNumber].question = *question;
	my_desk = take_desk(ZKL_DESKS - ZKL_DESKS_DEADLOCKS, ZKL_DESKS);
	if (my_desk != NULL)
		zkl_wake_worker();
	return my_desk != NULL;
}

ZklInquiry
zkl_inquiry_look(ZklDesk *answer)
{
	uint64		word;

	if (my_desk == NULL)
		return ZKL_INQUIRY_NONE;
	word = pg_atomic_read_u64(&my_desk->word);
	if (word == my_word)
		return ZKL_INQUIRY_ASKED;
	if (word == zkl_desk_with_state(my_word, ZKL_DESK_ANSWERED) && copy_answer(my_desk, answer))
	{
		my_desk = NULL;
		return ZKL_INQUIRY_ANSWERED;
	}
	my_desk = NULL;
	return ZKL_INQUIRY_NONE;
}
