/*-------------------------------------------------------------------------
 *
 * chain.c
 *	  What does the holder of a lock wait for, and who has that?
 *
 * Follows what servers tell each other to find deadlocks (common/waits.h), for people. The steps are
 * read one after the other, so they need not have been there together.
 *
 * Servers publish only waits that lead to a lock of zklock. Other waits are read from the lock table, and
 * so are shown only for the processes of this server.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "lib/stringinfo.h"
#include "utils/builtins.h"

#include "backend/deadlock/look.h"
#include "backend/functions.h"
#include "backend/inquire.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "common/settings.h"
#include "shared/shmem.h"

/* How long the coordinator may take for each question, ms. */
#define ASK_TIMEOUT_MS	2000

/* A chain is not followed any further. */
#define STEPS_MAX		16

/* Notes that change while they are read are read anew so many times. */
#define READ_TRIES		3

ZKL_SQL_FUNCTION(zkl_lock_chain);

/* What the server with that session tells; false when it has changed meanwhile. */
static bool
read_notes(int64 session, ZklWaits *waits)
{
	char		first[ZKL_WAITS_NOTE_SIZE];
	int			first_len = 0;
	int			n = 1;
	bool		whole = true;

	for (int i = 0; i < n && whole; i++)
	{
		ZklQuestion question = {
			.kind = ZKL_QUESTION_READ_NOTE,
			.note = {.kind = ZKL_NOTE_WAITS, .session = session, .part = i}
		};
		ZklDesk    *answer = zkl_inquire(&question, true, ASK_TIMEOUT_MS);
		ZklNote    *note = &answer->note;

		if (answer->result != ZKL_ANSWER_OK || note->version == 0 || note->session != session)
			return i == 0;
		if (i == 0)
		{
			first_len = note->len;
			memcpy(first, note->data, first_len);
			n = zkl_waits_count(first, first_len);
		}
		whole = n > 0 && zkl_waits_read(waits, first, first_len, i, note->data, note->len);
		pfree(answer);
	}
	zkl_waits_sort(waits);
	return whole;
}

static bool
is_own(int64 session)
{
	return session == (int64) pg_atomic_read_u64(&zkl_shared->health.session);
}

static void
read_told(int64 session, ZklWaits *waits)
{
	bool		own = is_own(session);

	zkl_waits_init(waits, zkl_look_resize);
	for (int i = 0; i < READ_TRIES; i++)
	{
		if (own ? zkl_board_read(&zkl_shared->board, waits) : read_notes(session, waits))
			return;
		zkl_waits_free(waits);
	}
}

/* Who holds what it waits for? False when nobody does, or it does not wait any more. */
static bool
find_holder(const ZklWaiter *waiter, ZklContenderRow *holder)
{
	ZklQuestion question = {.kind = ZKL_QUESTION_BLOCKERS};
	ZklDesk    *answer;
	bool		found;

	strlcpy(question.name, waiter->name, sizeof(question.name));
	strlcpy(question.contender, waiter->contender, sizeof(question.contender));
	answer = zkl_inquire(&question, true, ASK_TIMEOUT_MS);
	found = answer->result == ZKL_ANSWER_OK && answer->nrows > 1 && answer->rows[1].token != 0;
	if (found)
		*holder = answer->rows[1];
	pfree(answer);
	return found;
}

static void
append_wait(StringInfo chain, const ZklWait *wait, int blocker)
{
	appendStringInfo(chain, "%sProcess %d waits for %s; blocked by %s.", chain->len > 0 ? " " : "", wait->pid,
					 zkl_look_describe(wait), blocker != 0 ? psprintf("process %d", blocker) : "a prepared transaction");
}

static void
append_local_waits(StringInfo chain, int pid)
{
	ZklWait		path[STEPS_MAX];
	int			n = zkl_look_local_waits(pid, path, STEPS_MAX);

	for (int i = 0; i < n; i++)
		append_wait(chain, &path[i], path[i].next);
}

/* Follow the process through its server; returns the request at the end of that, or NULL. */
static const ZklWaiter *
follow(StringInfo chain, const ZklWaits *waits, int pid)
{
	for (int steps = 0; steps < STEPS_MAX; steps++)
	{
		const ZklWaiter *waiter = zkl_waits_waiter(waits, pid);
		int			i = zkl_waits_first(waits, pid);

		if (waiter != NULL || i == waits->nwaits || waits->waits[i].pid != pid)
			return waiter;
		append_wait(chain, &waits->waits[i], zkl_waits_next(waits, &waits->waits[i]));
		pid = zkl_waits_next(waits, &waits->waits[i]);
	}
	return NULL;
}

/* zk_lock_chain(session text, pid integer) returns text */
Datum
zkl_lock_chain(PG_FUNCTION_ARGS)
{
	StringInfoData chain;
	ZklContenderRow *holder;
	int64		first_session;
	int			first_pid;

	zkl_require_preload();
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		PG_RETURN_NULL();
	holder = palloc0(sizeof(ZklContenderRow));
	holder->session = first_session = (int64) strtoull(text_to_cstring(PG_GETARG_TEXT_PP(0)), NULL, 16);
	holder->data.pid = first_pid = PG_GETARG_INT32(1);
	holder->ours = true;
	initStringInfo(&chain);
	zkl_look_forget_all();
	for (int steps = 0; steps < STEPS_MAX && holder->ours; steps++)
	{
		const ZklWaiter *waiter;
		ZklWaits	waits;
		int			length = chain.len;

		read_told(holder->session, &waits);
		waiter = follow(&chain, &waits, holder->data.pid);
		if (waiter == NULL || !find_holder(waiter, holder))
		{
			if (chain.len == length && is_own(holder->session))
				append_local_waits(&chain, holder->data.pid);
			break;
		}
		appendStringInfo(&chain, "%sProcess %d waits for %s (%s); blocked by process %d of server \"%s\".",
						 chain.len > 0 ? " " : "", waiter->pid, zkl_lock_label(waiter->name),
						 zkl_mode_name(waiter->mode), holder->data.pid,
						 zkl_text_for_message(holder->data.server));
		if (holder->session == first_session && holder->data.pid == first_pid)
			break;
	}
	zkl_look_forget_all();
	if (chain.len == 0)
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(chain.data));
}
