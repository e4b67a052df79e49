/*-------------------------------------------------------------------------
 *
 * pooler.h
 *	  Notice that PgBouncer has given this backend to another client.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_POOLER_H
#define ZKL_POOLER_H

#include "nodes/plannodes.h"

/* A backend-level lock is about to be acquired. */
extern void zkl_pooler_watch(void);

/* The client has sent this SET or RESET, which is about to run. */
extern void zkl_pooler_note_set(const PlannedStmt *stmt);

#endif							/* ZKL_POOLER_H */
