/*-------------------------------------------------------------------------
 *
 * unsafe_move.h
 *	  Refuse a move under a lock that can destroy its rows.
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

/* The number of moves that this backend has refused. A job's command can catch such an error. */
extern uint64 zkl_refused_moves;

/* Raises the latest of those errors again, unless one of its tables is gone. */
extern void zkl_unsafe_move_refuse_again(void);

#endif							/* ZKL_UNSAFE_MOVE_H */
