/*-------------------------------------------------------------------------
 *
 * worker_rig.h
 *	  A worker without a server: what tests of it, and of those who ask it, share.
 *
 * The coordinator is the fake one of test/conformance, shared memory is this program's,
 * and of the server there are only the few functions that src/worker calls. One file includes
 * it. turn() is what the worker does when it wakes up.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_WORKER_RIG_H
#define ZKL_WORKER_RIG_H

#include "postgres.h"

#include <sys/syscall.h>
#include <unistd.h>

#include "storage/latch.h"
#include "storage/proc.h"
#include "utils/memutils.h"

#include "common/compat.h"
#include "common/settings.h"
#include "conformance/fake.h"
#include "worker/internal.h"

#undef printf
#undef vprintf
#undef fprintf
#undef snprintf
#undef vsnprintf
#include "check.h"

/* no test needs all of it */
#pragma GCC diagnostic ignored "-Wunused-function"

#define ENTRIES		8
#define T			ZKL_MS(10000)

/* ------------------------------------------------------------------------
 * The server's part
 * ------------------------------------------------------------------------
 */

MemoryContext TopMemoryContext = NULL;
PROC_HDR   *ProcGlobal;
ZklShared  *zkl_shared;
int			zkl_on_revoke = ZKL_REVOKE_IGNORE;
Worker		zkl_worker;

static pg_atomic_uint64 doorbell;
static uint64 counted[ZKL_STATS_OUTCOMES];
static int	charged;
static int	wakeups;
static int	freed;

/* While this is set, the format of the latest message of level LOG is kept. */
static bool keeps_log;
static const char *logged = "";

int
zkl_session_timeout_to_ask(void)
{
	return 10000;
}

void *
MemoryContextAlloc(MemoryContext context, Size size)
{
	return malloc(size);
}

void *
MemoryContextAllocZero(MemoryContext context, Size size)
{
	return calloc(1, size);
}

bool
errstart(int elevel, const char *domain)
{
	return keeps_log && elevel == LOG;
}

void
errfinish(const char *filename, int lineno, const char *funcname)
{
}

int
errmsg(const char *fmt, ...)
{
	logged = fmt;
	return 0;
}

int
errmsg_plural(const char *fmt_singular, const char *fmt_plural, unsigned long n, ...)
{
	return 0;
}

int
errdetail_plural(const char *fmt_singular, const char *fmt_plural, unsigned long n, ...)
{
	return 0;
}

int
errhidestmt(bool hide)
{
	return 0;
}

int
errhidecontext(bool hide)
{
	return 0;
}

int
errdetail(const char *fmt, ...)
{
	return 0;
}

int
errhint(const char *fmt, ...)
{
	return 0;
}

int
pg_snprintf(char *str, size_t count, const char *fmt, ...)
{
	va_list		args;
	int			n;

	va_start(args, fmt);
	n = vsnprintf(str, count, fmt, args);
	va_end(args);
	return n;
}

/* The headers of a server that was configured with assertions enable them here too. */
#if defined(USE_ASSERT_CHECKING) && PG_VERSION_NUM >= 160000
void
ExceptionalCondition(const char *conditionName, const char *fileName, int lineNumber)
{
	fprintf(stderr, "%s:%d: failed Assert(%s)\n", fileName, lineNumber, conditionName);
	abort();
}
#elif defined(USE_ASSERT_CHECKING)
void
ExceptionalCondition(const char *conditionName, const char *errorType, const char *fileName, int lineNumber)
{
	fprintf(stderr, "%s:%d: %s(%s)\n", fileName, lineNumber, errorType, conditionName);
	abort();
}
#endif

size_t
strlcpy(char *dst, const char *src, size_t size)
{
	return snprintf(dst, size, "%s", src);
}

void
SetLatch(Latch *latch)
{
	wakeups++;
}

void
zkl_stats_count(const char *name, ZklOutcome outcome, bool waited, ZklTime took)
{
	counted[outcome]++;
}

void
zkl_quota_charge(Oid role, ZklTime now)
{
	charged++;
}

void
zkl_trouble_write(ZklTrouble cause, const char *text)
{
}

void
zkl_wake_mark_waiters(void)
{
}

void
zkl_trouble_clear(uint32 causes)
{
}

pg_atomic_uint64 *
zkl_doorbell_words(void)
{
	return &doorbell;
}

int
zkl_doorbell_count(void)
{
	return 1;
}

void
zkl_entry_free(int entryno)
{
	pg_atomic_write_u32(&zkl_shared->entries[entryno].phase, ZKL_PHASE_FREE);
	freed++;
}

/* ------------------------------------------------------------------------
 * A worker's turn, and an owner's acts
 * ------------------------------------------------------------------------
 */

static void
log_nothing(ZklLogLevel level, const char *message, const char *detail, const char *hint)
{
}

pg_noreturn static void fail(const char *message);

static void
fail(const char *message)
{
	fprintf(stderr, "%s\n", message);
	abort();
}

static void
drain(void)
{
	ZklEvent	event;

	while (zkl_worker.ops->next(zkl_worker.coordinator, &event))
	{
		if (event.kind <= ZKL_EVENT_MARKED)
			zkl_deadline_event(&event);
		else if (event.kind == ZKL_EVENT_ANSWERED && event.question != ZKL_QUESTION_HOLDER &&
				 event.slot == ZKL_DESKS)
			zkl_board_answered(&event);
		else if (event.kind == ZKL_EVENT_ANSWERED && event.question != ZKL_QUESTION_HOLDER)
			zkl_desks_answered(&event);
		else if (event.kind != ZKL_EVENT_TROUBLE)
			zkl_entries_event(&event);
		free(event.answer);
	}
}

static void
turn(void)
{
	drain();
	zkl_entries_answer_doorbell();
	zkl_deadline_advance_ending(zkl_now());
	zkl_desks_look(zkl_now());
	zkl_board_look(zkl_now());
	zkl_worker.ops->run(zkl_worker.coordinator);
	drain();
	zkl_worker.next_tick = 0;
	zkl_entries_tick(zkl_now());
}

/* The coordinators of the workers of this server: what they hold stays until it ends. */
static ZklCoordinator *coordinators[4];
static int	ncoordinators;

static void
stop_server(void)
{
	while (ncoordinators > 0)
		fake_coordinator.close(coordinators[--ncoordinators]);
	free(zkl_worker.requests);
	free(zkl_worker.rung);
	free(zkl_worker.board);
	memset(&zkl_worker, 0, sizeof(zkl_worker));
	free(zkl_shared);
	free(zkl_desks);
	free(zkl_slips);
}

/* A worker that begins, with the shared memory that there is. */
static void
start_worker(bool session_goes_on)
{
	static const ZklHost host = {log_nothing, fail};
	ZklTarget	target = {.host = &host, .nslots = ENTRIES, .session_timeout = T};
	bool		ignored;

	free(zkl_worker.requests);
	free(zkl_worker.rung);
	free(zkl_worker.board);
	memset(&zkl_worker, 0, sizeof(zkl_worker));
	zkl_worker.ops = &fake_coordinator;
	zkl_deadline_init();
	zkl_worker.coordinator = zkl_worker.ops->attach(&target, zkl_now(), &ignored);
	coordinators[ncoordinators++] = zkl_worker.coordinator;
	zkl_entries_init(session_goes_on);
}

/* Everything from the beginning. */
static void
start_server(void)
{
	static PROC_HDR header;
	static PGPROC processes[2];

	header.allProcs = processes;
	ProcGlobal = &header;
	stop_server();
	zkl_shared = calloc(1, sizeof(ZklShared) + ENTRIES * sizeof(ZklEntry));
	zkl_desks = calloc(ZKL_DESKS, sizeof(ZklDesk));
	zkl_slips = calloc(2, sizeof(ZklSlip));
	zkl_shared->nentries = ENTRIES;
	zkl_desks_init(zkl_desks);
	memset(counted, 0, sizeof(counted));
	charged = wakeups = freed = 0;
	zkl_on_revoke = ZKL_REVOKE_IGNORE;
	start_worker(false);
	turn();
}

static void
ring(int i)
{
	pg_atomic_fetch_or_u64(&doorbell, UINT64CONST(1) << i);
}

static ZklEntry *
submit(int i, const char *name, bool try)
{
	ZklEntry   *entry = &zkl_shared->entries[i];
	uint32		serial = entry->serial + 1;

	memset(entry, 0, sizeof(*entry));
	entry->serial = serial;
	entry->try = try;
	strlcpy(entry->name, name, sizeof(entry->name));
	pg_atomic_write_u32(&entry->phase, ZKL_PHASE_WANTED);
	ring(i);
	return entry;
}

static void
set_flag(int i, uint32 flag)
{
	pg_atomic_fetch_or_u32(&zkl_shared->entries[i].flags, flag);
	ring(i);
}

static ZklPhase
phase_of(int i)
{
	return pg_atomic_read_u32(&zkl_shared->entries[i].phase);
}

static uint32
flags_of(int i)
{
	return pg_atomic_read_u32(&zkl_shared->entries[i].flags);
}

static uint64
lease_word(void)
{
	return pg_atomic_read_u64(&zkl_shared->lease);
}

#endif							/* ZKL_WORKER_RIG_H */
