/*-------------------------------------------------------------------------
 *
 * triggers.h
 *	  Fire the AFTER row triggers of zk_fence.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_TRIGGERS_H
#define ZKL_TRIGGERS_H

#include "nodes/execnodes.h"

/*
 * Call this before the row is written. It leaves only those triggers in "target" that may fire.
 * "columns" has the attribute numbers of the columns that an update sets.
 */
extern void zkl_fence_triggers_begin(ResultRelInfo *target, const Bitmapset *columns);

/*
 * Call this after the row is written and visible, as the table's owner in a security-restricted
 * operation. It fires the triggers, and raises an error if one of them writes to the table.
 */
extern void zkl_fence_triggers_fire(const ResultRelInfo *target, EState *estate);

#endif							/* ZKL_TRIGGERS_H */
