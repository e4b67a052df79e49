/*-------------------------------------------------------------------------
 *
 * column.h
 *	  The column that the second argument of zk_fence_guard names.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_FENCE_COLUMN_H
#define ZKL_FENCE_COLUMN_H

#include "commands/trigger.h"
#include "utils/rel.h"

/*
 * These functions find the column by name, because its number can differ between partitions. The trigger
 * must have at least two arguments.
 */

/* Returns the column, or NULL if the table has none of that name. System columns do not count. */
extern Form_pg_attribute zkl_column_find(const TriggerData *call);

/* Returns the column, or raises 42703. */
extern Form_pg_attribute zkl_column_require(const TriggerData *call);

/* Returns the column's number. Raises an error unless a writer can store a token in it. */
extern AttrNumber zkl_column_for_token(const TriggerData *call);

#endif							/* ZKL_FENCE_COLUMN_H */
