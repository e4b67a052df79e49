/*-------------------------------------------------------------------------
 *
 * notes.c
 *	  List and decode the notes that the coordinator keeps.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "backend/inquire.h"
#include "backend/messages.h"
#include "backend/notes.h"
#include "shared/shmem.h"

/* How long the coordinator may take to return one page, in ms. */
#define PAGE_TIMEOUT_MS		2000

void
zkl_notes_list(ZklNoteKind kind, const char *what, void (*read) (const ZklDesk *page, void *arg), void *arg)
{
	ZklQuestion question = {.kind = ZKL_QUESTION_LIST_JOBS, .note.kind = kind};
	MemoryContext page_context = AllocSetContextCreate(CurrentMemoryContext, "zklock page", ALLOCSET_DEFAULT_SIZES);
	MemoryContext outer = MemoryContextSwitchTo(page_context);

	do
	{
		ZklDesk    *page = zkl_inquire(&question, true, PAGE_TIMEOUT_MS);

		if (page->result != ZKL_ANSWER_OK)
			zkl_raise_rejected(page, psprintf("to list %s", what));
		read(page, arg);
		strlcpy(question.cursor, page->cursor, sizeof(question.cursor));
		MemoryContextReset(page_context);
	} while (question.cursor[0] != '\0');
	MemoryContextSwitchTo(outer);
	MemoryContextDelete(page_context);
}

bool
zkl_notes_read_ticks(const char *data, size_t len, ZklTicks *ticks)
{
	return zkl_ticks_read(data, len, ticks) && IS_VALID_TIMESTAMP(ticks->over - ZKL_EPOCHS_APART) &&
		IS_VALID_TIMESTAMP(ticks->unfinished - ZKL_EPOCHS_APART);
}
