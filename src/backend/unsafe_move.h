/*-------------------------------------------------------------------------
 *
 * unsafe_move.h
 *	  Warn when a transaction under a lock moves rows in a way that can destroy them.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_UNSAFE_MOVE_H
#define ZKL_UNSAFE_MOVE_H

#include "nodes/plannodes.h"

/* A statement that writes, and uses a foreign table, is about to begin under a lock. */
extern void zkl_unsafe_move_note(const PlannedStmt *stmt);

/* The transaction is over. */
extern void zkl_unsafe_move_forget(void);

#endif							/* ZKL_UNSAFE_MOVE_H */
