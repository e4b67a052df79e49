/*-------------------------------------------------------------------------
 *
 * batch.c
 *	  Request the names of one call in order, and in batches where that is safe.
 *
 * A call for several locks sends a batch of tries at once. These requests are speculative: they
 * never wait in a queue, so they are no edges of the wait-for graph. The backend reads the
 * results in the order of the names. At the first name that is taken it keeps the earlier ones,
 * withdraws the rest, and waits until the coordinator has removed them. Only then does it
 * request the taken name in the ordinary way.
 *
 * So a call that waits in a queue holds no name that it requested and that sorts later, and
 * ordered callers cannot deadlock. They cannot livelock either: a call never gives up its prefix,
 * and every collision ends in an ordinary request, which has its place in the queue.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <limits.h>

#include "backend/lock/internal.h"
#include "shared/shmem.h"

/*
 * Limits of a batch of tries. A try takes two round trips and an ordinary request one, so a call
 * that may wait gains nothing below BATCH_MIN names. BATCH_MAX names fit into two transactions of
 * either coordinator. Each component of a name may be a directory to create, and the role's
 * allowance for those is charged only afterwards.
 */
#define BATCH_MIN			3
#define BATCH_MAX			120
#define BATCH_COMPONENTS	1024

/* How long a try for several locks gives a concurrent call to withdraw its requests. */
#define RIVAL_WITHIN		ZKL_MS(250)

/*
 * Return how many of these n names form the next batch, or 0 if the first one is handled alone.
 * A batch has at most "window" requests. It passes over names that are held, and ends before a
 * downgrade, which is no try. If the call can wait, the batch also fits into the role's allowance
 * of new names, because only an ordinary request waits for that.
 */
static int
batch_length(const Wait *waits, int n, int window)
{
	int			nrequests = 0;
	int			components = 0;
	int			spare;
	int			length;

	if (waits[0].together < 2 || waits[0].hold != NULL)
		return 0;
	spare = is_nowait(&waits[0]) ? INT_MAX : zkl_quota_spare_directories();
	for (length = 0; length < n && nrequests < window && components < BATCH_COMPONENTS; length++)
	{
		if (waits[length].hold != NULL)
			continue;
		components += zkl_quota_directories(waits[length].name);
		if (waits[length].downgrade != NULL || components > spare)
			break;
		nrequests++;
	}
	return nrequests >= BATCH_MIN || is_nowait(&waits[0]) ? length : 0;
}

/* The entries of a batch, in the order of their names. */
typedef struct Batch
{
	int			n;
	int			entrynos[BATCH_MAX];
	uint32		serials[BATCH_MAX];
	int			nanswered;		/* at the last check */
} Batch;

/* Has the coordinator answered more requests of the batch since the last call? */
static bool
has_progressed(Batch *batch)
{
	int			before = batch->nanswered;

	batch->nanswered = 0;
	for (int i = 0; i < batch->n; i++)
		if (pg_atomic_read_u32(&zkl_shared->entries[batch->entrynos[i]].phase) != ZKL_PHASE_WANTED)
			batch->nanswered++;
	return batch->nanswered > before;
}

/* Wait for the result of one speculative request. All earlier names are granted. */
static WaitStep
wait_for_result(Wait *wait, Batch *batch)
{
	ZklEntry   *entry = &zkl_shared->entries[wait->entryno];
	WaitStep	step;

	pg_atomic_fetch_or_u32(&entry->flags, ZKL_FLAG_REACHED);
	while ((step = zkl_wait_check(wait, entry)) == WAIT_ON)
	{
		/* the worker may have sent later names first */
		if (has_progressed(batch))
			restart_clock(wait);
		zkl_wait_sleep(wait, entry);
	}
	if (step == WAIT_TAKEN)
	{
		/* the statistics count the request that follows instead */
		uint32		flags = pg_atomic_fetch_and_u32(&entry->flags, ~ZKL_FLAG_REACHED);

		wait->seen_taken = wait->phase == ZKL_PHASE_BUSY;
		wait->raced = (flags & ZKL_FLAG_RACED) != 0;
	}
	return step;
}

/* Has the worker freed this released entry? Then its contender is gone. */
static bool
is_gone(const Batch *batch, int i)
{
	ZklEntry   *entry = &zkl_shared->entries[batch->entrynos[i]];
	ZklPhase	phase = pg_atomic_read_u32(&entry->phase);

	pg_read_barrier();
	return phase == ZKL_PHASE_FREE || phase == ZKL_PHASE_FILLING || entry->serial != batch->serials[i];
}

/*
 * Withdraw the requests of the batch from "first" on, and wait until they are gone, so that they
 * block no other caller and count against no quota. "wait" is the name that is taken. At its
 * deadline this returns, and the ordinary request that follows reports the timeout.
 */
static WaitStep
withdraw(Wait *wait, const Batch *batch, int first)
{
	zkl_pending_let_go_last(batch->n - first);
	restart_clock(wait);
	while (first < batch->n)
	{
		ZklTime		left;

		if (is_gone(batch, first))
		{
			first++;
			continue;
		}
		if (zkl_pending_is_lost())
			return WAIT_AGAIN;
		left = wait->deadline == 0 ? ZKL_MS(PAUSE_MAX_MS) : wait->deadline - zkl_now();
		if (left <= 0)
			break;
		zkl_wait_pause(wait, left);
	}
	restart_clock(wait);
	return WAIT_TAKEN;
}

/*
 * Try these n names at once. *kept is set to the length of the prefix that is granted or was held
 * before. With WAIT_TAKEN the name after that prefix is taken, and it and all later names have no
 * pending entry.
 */
static WaitStep
try_batch(Wait *waits, int n, int *kept)
{
	Batch		batch = {.n = 0};
	WaitStep	step = WAIT_GRANTED;
	int			ngranted = 0;

	for (int i = 0; i < n; i++)
	{
		if (waits[i].hold != NULL)
			continue;
		Assert(batch.n < BATCH_MAX);
		waits[i].start = zkl_now();
		batch.serials[batch.n] = zkl_wait_speculate(&waits[i])->serial;
		batch.entrynos[batch.n++] = waits[i].entryno;
	}
	zkl_ring_doorbells(batch.entrynos, batch.n);

	for (*kept = 0; *kept < n; (*kept)++)
	{
		Wait	   *wait = &waits[*kept];

		if (wait->before > 0)
			restart_clock(wait);
		if (wait->hold != NULL)
			(void) zkl_wait_for_one(wait);
		else if ((step = wait_for_result(wait, &batch)) == WAIT_GRANTED)
			ngranted++;
		else
			break;
	}
	/* the worker counts these grants now */
	zkl_ring_doorbells(batch.entrynos, ngranted);
	if (step != WAIT_TAKEN)
		return step;
	for (int i = *kept; i < n; i++)
		waits[i].entryno = -1;
	return withdraw(&waits[*kept], &batch, ngranted);
}

/*
 * Two concurrent tries for the same names can each win some of them, and both would fail. The
 * call that lost the earliest name withdraws. The other one repeats its try here until "until",
 * with growing pauses, to give it time for that.
 */
static WaitStep
outlast_rival(Wait *wait, ZklTime until)
{
	WaitStep	step = WAIT_TAKEN;
	int			kept;

	for (ZklTime pause = ZKL_MS(1); step == WAIT_TAKEN && zkl_now() < until; pause *= 2)
	{
		ZklTime		next = Min(zkl_now() + pause, until);

		while (zkl_now() < next)
			zkl_wait_pause(wait, next - zkl_now());
		step = try_batch(wait, 1, &kept);
	}
	return step;
}

/*
 * Each collision halves the size of the batches and each success doubles it, so the number of
 * withdrawn requests stays linear in n even if every name is taken.
 */
WaitStep
zkl_wait_for_all(Wait *waits, int n)
{
	int			window = BATCH_MAX;
	ZklTime		rival_until = 0;
	int			i = 0;

	while (i < n)
	{
		int			length = batch_length(&waits[i], n - i, window);
		WaitStep	step = WAIT_TAKEN;

		if (length > 0)
		{
			int			kept;

			step = try_batch(&waits[i], length, &kept);
			i += kept;
			if (step == WAIT_GRANTED)
			{
				window = Min(2 * window, BATCH_MAX);
				continue;
			}
			window = Max(window / 2, 1);
			if (step == WAIT_TAKEN && i > 0 && is_nowait(&waits[i]))
			{
				if (rival_until == 0 && waits[i].raced)
					rival_until = zkl_now() + RIVAL_WITHIN;
				step = outlast_rival(&waits[i], rival_until);
			}
		}
		else if (window < BATCH_MIN)
			window++;
		if (step == WAIT_TAKEN)
			step = zkl_wait_for_one(&waits[i]);
		if (step != WAIT_GRANTED)
			return step;
		i++;
	}
	return zkl_pending_is_lost() ? WAIT_AGAIN : WAIT_GRANTED;
}
