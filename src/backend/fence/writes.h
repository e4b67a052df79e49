/*-------------------------------------------------------------------------
 *
 * writes.h
 *	  Observe which tables a statement writes to.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_WRITES_H
#define ZKL_WRITES_H

#include "executor/execdesc.h"

/* A query that writes has started, or has fired its triggers. Each applies the guards that inherited.h describes. */
extern void zkl_writes_begin_query(const QueryDesc *query);
extern void zkl_writes_end_query(const QueryDesc *query);

/* The same for a COPY into a locked table. The second takes the result of the first. */
extern List *zkl_writes_begin_copy(Oid table);
extern void zkl_writes_end_copy(const List *partitions);

#endif							/* ZKL_WRITES_H */
