/*-------------------------------------------------------------------------
 *
 * look.c
 *	  Who of this server cannot go on before somebody is granted a lock of zklock?
 *
 * That is what a server tells the others, so that they find deadlocks (waits.h). Three steps:
 *
 * 1. PostgreSQL's lock table: who waits there, and for whom. All its partitions are locked for
 *	  that, as pg_locks does it, so it is a picture of one moment. But each of these locks is
 *	  taken only if that is possible at once: a process may be stopped in the lock manager,
 *	  and whoever queued behind it could not be cancelled, and would have others queue up
 *	  behind himself.
 *
 * 2. The lock entries: who holds a lock of zklock, who waits for one, and who has given one back
 *	  that the coordinator may still show as his. They are read after the lock table: a process
 *	  that gave a lock back and waits for a row since is then known to have given it back.
 *
 * 3. From both, without any lock, the graph; and from that what others must know.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "funcapi.h"
#include "storage/lmgr.h"
#include "storage/lwlock.h"
#include "storage/predicate_internals.h"
#include "storage/proc.h"
#include "utils/builtins.h"

#include "backend/deadlock/look.h"
#include "backend/functions.h"
#include "backend/latch.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "backend/row.h"
#include "common/compat.h"
#include "shared/shmem.h"

/* For how long zk_waits() tries to look, ms. */
#define LOOK_TIMEOUT_MS		2000

/* How often zkl_look_local_waits() tries to read the lock table, 1 ms apart. */
#define LOCAL_TRIES			20

ZKL_SQL_FUNCTION(zkl_waits_view);

/* ------------------------------------------------------------------------
 * Memory
 * ------------------------------------------------------------------------
 */

static MemoryContext context = NULL;

/* What is before each piece: its size. */
typedef union Piece
{
	size_t		size;
	char		align[MAXIMUM_ALIGNOF];
} Piece;

void *
zkl_look_resize(void *old, size_t size)
{
	Piece	   *before = old != NULL ? (Piece *) old - 1 : NULL;
	Piece	   *after = NULL;

	if (context == NULL)
		context = AllocSetContextCreate(TopMemoryContext, "zklock waits", ALLOCSET_DEFAULT_SIZES);
	if (size > 0 && size <= MaxAllocSize - sizeof(Piece))
		after = MemoryContextAllocExtended(context, sizeof(Piece) + size, MCXT_ALLOC_NO_OOM);
	if (size > 0 && after == NULL)
		return NULL;
	if (after != NULL)
		after->size = size;
	if (after != NULL && before != NULL)
		memcpy(after + 1, before + 1, Min(size, before->size));
	if (before != NULL)
		pfree(before);
	return after != NULL ? after + 1 : NULL;
}

void
zkl_look_forget_all(void)
{
	if (context != NULL)
		MemoryContextReset(context);
}

/* ------------------------------------------------------------------------
 * The lock table
 * ------------------------------------------------------------------------
 */

/* A lock of PostgreSQL's that somebody waits for. */
typedef struct Awaited
{
	LOCKTAG		tag;
	int			queue;			/* where its waiters begin in the picture's,
								 * and */
	int			held;			/* its holders; they end where the next one's
								 * do */
} Awaited;

/* Who waits for a safe snapshot, to begin a transaction that is READ ONLY, DEFERRABLE. */
typedef struct Deferred
{
	int			vertex;
	int			pid;
	uint64		identity;
} Deferred;

/* Processes are known by their numbers among the PGPROCs, those of a lock group by its leader's. */
typedef struct Picture
{
	int			nprocs;
	int		   *pids;
	Awaited    *locks;
	int			nlocks;
	int			maxlocks;
	ZklQueued  *queue;
	int			nqueue;
	int			maxqueue;
	ZklHeld    *held;
	int			nheld;
	int			maxheld;
	Deferred   *deferred;
	int			ndeferred;
	int			maxdeferred;
	bool		failed;			/* there was no memory */
} Picture;

#define ADD(picture, array, n, max, element) \
	((picture)->array = zkl_room_for(zkl_look_resize, (picture)->array, (picture)->n + 1, \
									 &(picture)->max, sizeof(element)), \
	 (picture)->n < (picture)->max ? (void) ((picture)->array[(picture)->n++] = (element)) : \
	 (void) ((picture)->failed = true))

static int
number_of(const PGPROC *proc)
{
	return (int) (proc - ProcGlobal->allProcs);
}

/*
 * A number that no other wait has. The time alone would not do: a wait for a safe snapshot has
 * none, nor has one that has only just begun; and in early releases of PostgreSQL 15 to 18 one may
 * have that of the wait before, or none to its end.
 */
static uint64
identify_wait(PGPROC *proc, const LOCKTAG *tag)
{
	struct
	{
		LOCKTAG		tag;
		uint64		start;
		LocalTransactionId lxid;
		int			pid;
		int			mode;
	}			wait;

	memset(&wait, 0, sizeof(wait));
	wait.lxid = proc->ZKL_LXID;
	wait.pid = proc->pid;
	if (tag != NULL)
	{
		wait.tag = *tag;
		wait.mode = proc->waitLockMode;
		wait.start = pg_atomic_read_u64(&proc->waitStart);
	}
	return hash_bytes_extended((unsigned char *) &wait, sizeof(wait), 0);
}

/* Prepared transactions hold locks too. They have no process, and wait for nobody. */
static void
copy_lock(Picture *picture, LOCK *lock)
{
	Awaited		awaited = {.tag = lock->tag, .queue = picture->nqueue, .held = picture->nheld};

	ADD(picture, locks, nlocks, maxlocks, awaited);
	for (PGPROC *proc = ZKL_NEXT_WAITER(lock, (PGPROC *) NULL); proc != NULL;
		 proc = ZKL_NEXT_WAITER(lock, proc))
	{
		ZklQueued	queued = {
			.vertex = number_of(proc->lockGroupLeader != NULL ? proc->lockGroupLeader : proc),
			.mode = proc->waitLockMode,
			.identity = identify_wait(proc, &lock->tag)
		};

		ADD(picture, queue, nqueue, maxqueue, queued);
	}
	for (PROCLOCK *proclock = ZKL_NEXT_PROCLOCK(lock, (PROCLOCK *) NULL); proclock != NULL;
		 proclock = ZKL_NEXT_PROCLOCK(lock, proclock))
	{
		ZklHeld		held = {
			.vertex = number_of(proclock->groupLeader),
			.modes = proclock->holdMask
		};

		if (held.modes != 0 && held.vertex >= 0 && held.vertex < picture->nprocs)
			ADD(picture, held, nheld, maxheld, held);
	}
}

/* Copy each lock that is waited for when the first in its queue comes. */
static void
copy_lock_table(Picture *picture)
{
	for (int i = 0; i < picture->nprocs && !picture->failed; i++)
	{
		PGPROC	   *proc = &ProcGlobal->allProcs[i];

		picture->pids[i] = proc->pid;
		if (proc->waitLock != NULL && ZKL_NEXT_WAITER(proc->waitLock, (PGPROC *) NULL) == proc)
			copy_lock(picture, proc->waitLock);
		else if (proc->wait_event_info == WAIT_EVENT_SAFE_SNAPSHOT)
		{
			Deferred	deferred = {
				.vertex = i, .pid = proc->pid, .identity = identify_wait(proc, NULL)
			};

			ADD(picture, deferred, ndeferred, maxdeferred, deferred);
		}
	}
}

/* False when some process has one of the lock manager's own locks. */
static bool
take_picture(Picture *picture)
{
	int			nlocked = 0;

	picture->nprocs = (int) ProcGlobal->allProcCount;
	picture->pids = zkl_look_resize(NULL, picture->nprocs * sizeof(int));
	if (picture->pids == NULL)
		return false;
	while (nlocked < NUM_LOCK_PARTITIONS &&
		   LWLockConditionalAcquire(LockHashPartitionLockByIndex(nlocked), LW_SHARED))
		nlocked++;
	if (nlocked == NUM_LOCK_PARTITIONS)
		copy_lock_table(picture);
	for (int i = nlocked; i > 0; i--)
		LWLockRelease(LockHashPartitionLockByIndex(i - 1));
	return nlocked == NUM_LOCK_PARTITIONS && !picture->failed;
}

/* ------------------------------------------------------------------------
 * The lock entries
 * ------------------------------------------------------------------------
 */

/* What a process has to do with locks of zklock. */
#define HOLDS		0x01
#define RELEASING	0x02

/*
 * What does the entry say of its owner? If he waits, "waiter" is filled in, and his number is
 * returned; else -1. Nobody waits for the holder of a semaphore's permit alone, but for any of
 * them; and a downgrade waits for nobody.
 */
static int
read_entry(ZklEntry *entry, const Picture *picture, uint8 *does, ZklWaiter *waiter, bool *always)
{
	uint32		serial = *(const volatile uint32 *) &entry->serial;
	ZklPhase	phase;
	uint32		flags;
	int			procno = entry->procno;

	pg_read_barrier();
	phase = pg_atomic_read_u32(&entry->phase);
	pg_read_barrier();
	flags = pg_atomic_read_u32(&entry->flags);
	if (phase == ZKL_PHASE_FREE || phase == ZKL_PHASE_FILLING || entry->mode == ZKL_MODE_PERMIT ||
		procno < 0 || procno >= picture->nprocs || picture->pids[procno] != entry->pid)
		return -1;
	/* its contender may still be there, and proves nothing */
	if (flags & (ZKL_FLAG_LET_GO | ZKL_FLAG_BROKEN))
		does[procno] |= RELEASING;
	else if (phase == ZKL_PHASE_HELD && (flags & ZKL_FLAG_LOST) == 0)
		does[procno] |= HOLDS;
	if (phase != ZKL_PHASE_WANTED || (flags & ZKL_FLAG_LET_GO) || entry->try || entry->is_brief ||
		entry->beside[0] != '\0' || pg_atomic_read_u32(&entry->queued) == 0)
		return -1;

	waiter->pid = entry->pid;
	waiter->mode = entry->mode;
	strlcpy(waiter->contender, entry->saved.contender, sizeof(waiter->contender));
	strlcpy(waiter->name, entry->name, sizeof(waiter->name));
	*always = pg_atomic_read_u32(&entry->behind_reader) != 0;

	/*
	 * another use of it by now? then what was copied may be half of each. The
	 * turn at a semaphore has a name that is not one of a lock
	 */
	pg_read_barrier();
	if (waiter->contender[0] == '\0' || zkl_name_check(waiter->name, strlen(waiter->name)) != ZKL_NAME_OK || pg_atomic_read_u32(&entry->phase) != phase ||
		*(const volatile uint32 *) &entry->serial != serial)
		return -1;
	return procno;
}

/* Add all processes, and those of them that wait for locks of zklock. */
static void
add_entries(ZklGraph *graph, const Picture *picture)
{
	uint8	   *does = zkl_look_resize(NULL, picture->nprocs);
	ZklWaiter	waiter;
	bool		always;

	if (does == NULL)
	{
		graph->failed = true;
		return;
	}
	memset(does, 0, picture->nprocs);
	for (int i = 0; i < zkl_shared->nentries; i++)
	{
		int			procno = read_entry(&zkl_shared->entries[i], picture, does, &waiter, &always);

		if (procno >= 0)
			zkl_graph_add_waiter(graph, procno, &waiter, always);
	}
	for (int i = 0; i < picture->nprocs; i++)
		zkl_graph_add_process(graph, picture->pids[i], (does[i] & HOLDS) != 0,
							  (does[i] & RELEASING) != 0);
	(void) zkl_look_resize(does, 0);
}

/* ------------------------------------------------------------------------
 * The graph
 * ------------------------------------------------------------------------
 */

static ZklWaitTag
tag_of(const LOCKTAG *tag)
{
	ZklWaitTag	result = {
		{
			tag->locktag_field1, tag->locktag_field2, tag->locktag_field3,
			tag->locktag_field4 | (uint32) tag->locktag_type << 16 | (uint32) tag->locktag_lockmethodid << 24
		}
	};

	return result;
}

static LOCKTAG
locktag_of(const ZklWaitTag *tag)
{
	LOCKTAG		result = {
		.locktag_field1 = tag->field[0],
		.locktag_field2 = tag->field[1],
		.locktag_field3 = tag->field[2],
		.locktag_field4 = (uint16) tag->field[3],
		.locktag_type = (uint8) (tag->field[3] >> 16),
		.locktag_lockmethodid = (uint8) (tag->field[3] >> 24)
	};

	return result;
}

static void
add_locks(ZklGraph *graph, const Picture *picture)
{
	for (int i = 0; i < picture->nlocks; i++)
	{
		const Awaited *lock = &picture->locks[i];
		bool		last = i + 1 == picture->nlocks;
		ZklWaitTag	tag = tag_of(&lock->tag);

		zkl_graph_add_lock(graph, &tag, GetLockTagsMethodTable(&lock->tag)->conflictTab,
						   picture->queue + lock->queue,
						   (last ? picture->nqueue : lock[1].queue) - lock->queue,
						   picture->held + lock->held,
						   (last ? picture->nheld : lock[1].held) - lock->held);
	}
}

/*
 * Whom do those wait for who want a safe snapshot? PostgreSQL takes a lock to tell. A process
 * can have that several times in LW_SHARED, so with one that we have got without waiting the
 * function does not wait either.
 */
static void
add_deferred(ZklGraph *graph, const Picture *picture)
{
	int		   *others;

	if (picture->ndeferred == 0 || !LWLockConditionalAcquire(SerializableXactHashLock, LW_SHARED))
		return;
	others = zkl_look_resize(NULL, picture->nprocs * sizeof(int));
	for (int i = 0; i < picture->ndeferred && others != NULL; i++)
	{
		const Deferred *deferred = &picture->deferred[i];
		int			n = GetSafeSnapshotBlockingPids(deferred->pid, others, picture->nprocs);
		int			known = 0;

		for (int j = 0; j < n; j++)
			for (int k = 0; k < picture->nprocs; k++)
				if (others[j] != 0 && picture->pids[k] == others[j])
				{
					others[known++] = k;
					break;
				}
		zkl_graph_add_wait(graph, deferred->vertex, deferred->identity, others, known);
	}
	LWLockRelease(SerializableXactHashLock);
	if (others != NULL)
		(void) zkl_look_resize(others, 0);
}

static void
forget_picture(Picture *picture)
{
	void	   *pieces[] = {
		picture->pids, picture->locks, picture->queue, picture->held, picture->deferred
	};

	for (int i = 0; i < lengthof(pieces); i++)
		if (pieces[i] != NULL)
			(void) zkl_look_resize(pieces[i], 0);
}

bool
zkl_look(ZklWaits *waits)
{
	Picture		picture = {0};
	ZklGraph	graph;
	bool		done = false;

	if (take_picture(&picture))
	{
		zkl_graph_init(&graph, zkl_look_resize);
		add_entries(&graph, &picture);
		add_locks(&graph, &picture);
		add_deferred(&graph, &picture);
		done = zkl_waits_choose(waits, &graph);
		zkl_graph_free(&graph);
	}
	forget_picture(&picture);
	return done;
}

/* ------------------------------------------------------------------------
 * The waits of one process
 * ------------------------------------------------------------------------
 */

/* Returns a process that blocks the waiter at this position of the picture's queue, or 0. */
static int
blocker_of(const Picture *picture, const Awaited *lock, int position)
{
	const ZklQueued *waiter = &picture->queue[position];
	LOCKMASK	conflicts = GetLockTagsMethodTable(&lock->tag)->conflictTab[waiter->mode];
	int			end = lock + 1 == picture->locks + picture->nlocks ? picture->nheld : lock[1].held;

	for (int i = lock->held; i < end; i++)
		if (picture->held[i].vertex != waiter->vertex && (picture->held[i].modes & conflicts) != 0)
			return picture->pids[picture->held[i].vertex];
	for (int i = lock->queue; i < position; i++)
		if (picture->queue[i].vertex != waiter->vertex && (LOCKBIT_ON(picture->queue[i].mode) & conflicts) != 0)
			return picture->pids[picture->queue[i].vertex];
	return 0;
}

/* Returns false if the process does not wait. "snapshots" has the waits for a safe snapshot. */
static bool
find_wait(const Picture *picture, const ZklGraph *snapshots, int pid, ZklWait *wait)
{
	memset(wait, 0, sizeof(*wait));
	wait->pid = pid;
	for (int i = 0; i < picture->nqueue; i++)
	{
		const Awaited *lock = &picture->locks[picture->nlocks - 1];

		if (picture->pids[picture->queue[i].vertex] != pid)
			continue;
		while (lock->queue > i)
			lock--;
		wait->tag = tag_of(&lock->tag);
		wait->mode = picture->queue[i].mode;
		wait->next = blocker_of(picture, lock, i);
		return true;
	}
	for (int i = 0; !snapshots->failed && i < snapshots->narrows; i++)
		if (picture->pids[snapshots->arrows[i].from] == pid)
			wait->next = picture->pids[snapshots->arrows[i].to];
	return wait->next != 0;
}

int
zkl_look_local_waits(int pid, ZklWait *path, int max)
{
	static uint32 wait_event = 0;
	Picture		picture = {0};
	ZklGraph	snapshots;
	int			n = 0;

	for (int tries = 1; !take_picture(&picture); tries++)
	{
		forget_picture(&picture);
		memset(&picture, 0, sizeof(picture));
		if (tries == LOCAL_TRIES)
			return 0;
		zkl_sleep(1, &wait_event, "ZklockView");
	}
	zkl_graph_init(&snapshots, zkl_look_resize);
	add_deferred(&snapshots, &picture);
	while (n < max && pid != 0 && find_wait(&picture, &snapshots, pid, &path[n]))
	{
		pid = path[n++].next;

		/* A deadlock that PostgreSQL has not resolved yet is shown once. */
		for (int i = 0; i < n; i++)
			if (path[i].pid == pid)
				pid = 0;
	}
	zkl_graph_free(&snapshots);
	forget_picture(&picture);
	return n;
}

/* ------------------------------------------------------------------------
 * zk_waits
 * ------------------------------------------------------------------------
 */

static void
look_or_raise(ZklWaits *waits)
{
	static uint32 wait_event = 0;
	ZklTime		until = zkl_now() + ZKL_MS(LOOK_TIMEOUT_MS);

	while (!zkl_look(waits))
	{
		if (zkl_now() >= until)
			ereport(ERROR,
					(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
					 errmsg("could not read the lock table within %d ms", LOOK_TIMEOUT_MS),
					 errdetail("The lock manager was continuously in use by other processes.")));
		zkl_sleep(10, &wait_event, "ZklockView");
	}
}

char *
zkl_look_describe(const ZklWait *wait)
{
	LOCKTAG		tag = locktag_of(&wait->tag);
	StringInfoData buf;

	if (wait->mode == NoLock)
		return pstrdup("a safe snapshot");
	initStringInfo(&buf);
	appendStringInfo(&buf, "%s on ", GetLockmodeName(tag.locktag_lockmethodid, wait->mode));
	DescribeLockTag(&buf, &tag);
	return buf.data;
}

/* zk_waits() returns setof record */
Datum
zkl_waits_view(PG_FUNCTION_ARGS)
{
	ZklWaits	waits;
	ZklRow		row = {.n = 0};

	zkl_require_preload();
	InitMaterializedSRF(fcinfo, 0);
	zkl_look_forget_all();
	zkl_waits_init(&waits, zkl_look_resize);
	look_or_raise(&waits);
	for (int i = 0; i < waits.nwaits; i++)
	{
		const ZklWait *wait = &waits.waits[i];
		int			member = wait->next < 0 ? zkl_waits_first(&waits, wait->next) : i;

		if (wait->pid < 0)
			continue;
		/* all members of a crowd */
		do
		{
			if (waits.waits[member].next == wait->pid)
				continue;
			zkl_row_put(&row, Int32GetDatum(wait->pid));
			zkl_row_put(&row, Int32GetDatum(waits.waits[member].next));
			zkl_row_put(&row, CStringGetTextDatum(zkl_look_describe(wait)));
			zkl_row_finish(fcinfo, &row);
		} while (wait->next < 0 && ++member < waits.nwaits && waits.waits[member].pid == wait->next);
	}
	for (int i = 0; i < waits.nwaiters; i++)
	{
		zkl_row_put(&row, Int32GetDatum(waits.waiters[i].pid));
		zkl_row_put_null(&row);
		zkl_row_put(&row, CStringGetTextDatum(psprintf("%s (%s)", zkl_lock_label(waits.waiters[i].name),
													   zkl_mode_name(waits.waiters[i].mode))));
		zkl_row_finish(fcinfo, &row);
	}
	zkl_look_forget_all();
	return (Datum) 0;
}
