/*-------------------------------------------------------------------------
 *
 * notes.h
 *	  List and decode the notes that the coordinator keeps; see coordinator.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BACKEND_NOTES_H
#define ZKL_BACKEND_NOTES_H

#include "common/ticks.h"
#include "shared/desk.h"

/*
 * Calls "read" for each page of the notes of a kind, in a memory context that lasts for that page. "what" names them
 * in an error, such as "its jobs".
 */
extern void zkl_notes_list(ZklNoteKind kind, const char *what, void (*read) (const ZklDesk *page, void *arg),
						   void *arg);

/* As zkl_ticks_read(). It also returns false if a tick is outside the range of timestamptz. */
[[nodiscard]]
extern bool zkl_notes_read_ticks(const char *data, size_t len, ZklTicks *ticks);

#endif							/* ZKL_BACKEND_NOTES_H */
