/*-------------------------------------------------------------------------
 *
 * key.h
 *	  The guard by a key: zk_fence_guard(prefix, column, 'key').
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_FENCE_KEY_H
#define ZKL_FENCE_KEY_H

#include "commands/trigger.h"

typedef struct ZklKeyGuard ZklKeyGuard;

/* Are the trigger's arguments meant for a guard by a key? They need not be valid. */
extern bool zkl_is_key_guard(const Trigger *trigger);

/*
 * Checks the declaration and the key column of a trigger for which zkl_is_key_guard() is true, and raises
 * an error if either is unsafe. The result is allocated in "context". It is valid for this table, until
 * the statement ends.
 */
extern ZklKeyGuard *zkl_key_guard_prepare(const TriggerData *call, MemoryContext context);

/*
 * Returns the resource of a row, palloc'd and in the database's encoding. Raises 22004 if the key is null
 * or empty. The caller must check that the result is a valid name.
 */
extern char *zkl_key_guard_resource(ZklKeyGuard *guard, const TriggerData *call, HeapTuple row);

#endif							/* ZKL_FENCE_KEY_H */
