/*-------------------------------------------------------------------------
 *
 * caught.c
 *	  Note the fencing errors of an attempt, and forget those that it recovers from.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "mb/pg_wchar.h"
#include "utils/memutils.h"

#include "backend/job/caught.h"
#include "backend/job/error_text.h"
#include "common/errors.h"

/* This bounds the memory and the searches of a loop whose target is down. */
#define MAX_NOTES 1000

/* An element of ZklStarted.caught. Its key is InvalidOid and "" if no presentation has failed. */
typedef struct Note
{
	Oid			target;
	char		resource[ZKL_NAME_MAX + 1];
	char		error[ZKL_ERROR_SIZE];
} Note;

static Note *
find_note(const ZklStarted *attempt, Oid target, const char *resource)
{
	ListCell   *cell;

	foreach(cell, attempt->caught)
	{
		Note	   *note = lfirst(cell);

		if (note->target == target && strncmp(note->resource, resource, ZKL_NAME_MAX) == 0)
			return note;
	}
	return NULL;
}

static void
add_note(ZklStarted *attempt, Oid target, const char *resource, const ErrorData *error)
{
	char	   *text = zkl_job_error_text(error);
	int			length = pg_mbcliplen(text, (int) strlen(text), ZKL_ERROR_SIZE - 1);
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	Note	   *note = palloc(sizeof(Note));

	note->target = target;
	strlcpy(note->resource, resource, sizeof(note->resource));
	strlcpy(note->error, text, length + 1);
	attempt->caught = lappend(attempt->caught, note);
	MemoryContextSwitchTo(caller);
}

/*
 * Returns the innermost attempt, or NULL if its list is full. Such an attempt may have missed an error, so it
 * forgets none.
 */
static ZklStarted *
attempt_with_room(void)
{
	ZklStarted *attempt = zkl_running_innermost();

	return attempt != NULL && list_length(attempt->caught) < MAX_NOTES ? attempt : NULL;
}

/* An error is noted only if its key has no note yet. */
void
zkl_caught_note_presentation(Oid target, const char *resource)
{
	ZklStarted *attempt = attempt_with_room();
	MemoryContext scratch;
	MemoryContext caller;

	if (attempt == NULL || find_note(attempt, target, resource) != NULL)
		return;

	/* FreeErrorData() would not free the whole copy. */
	scratch = AllocSetContextCreate(CurrentMemoryContext, "zklock caught error", ALLOCSET_SMALL_SIZES);
	caller = MemoryContextSwitchTo(scratch);
	add_note(attempt, target, resource, CopyErrorData());
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
}

void
zkl_caught_note_if_fencing(void)
{
	if (geterrcode() == ZKL_ERRCODE_STALE_FENCING_TOKEN || geterrcode() == ZKL_ERRCODE_FENCING_TOKEN_MISSING)
		zkl_caught_note_presentation(InvalidOid, "");
}

static void
forget(ZklStarted *attempt, Oid target, const char *resource)
{
	Note	   *note = find_note(attempt, target, resource);

	if (note == NULL)
		return;
	attempt->caught = list_delete_ptr(attempt->caught, note);
	pfree(note);
}

void
zkl_caught_recover(Oid target, const char *resource)
{
	ZklStarted *attempt = attempt_with_room();

	if (attempt == NULL)
		return;
	forget(attempt, target, resource);
	forget(attempt, InvalidOid, "");
}

char *
zkl_caught_oldest(const ZklStarted *attempt)
{
	const Note *note;

	if (attempt == NULL || attempt->caught == NIL)
		return NULL;
	note = linitial(attempt->caught);
	return pstrdup(note->error);
}
