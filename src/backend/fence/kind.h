/*-------------------------------------------------------------------------
 *
 * kind.h
 *	  Decide whether a trigger is a guard.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_KIND_H
#define ZKL_KIND_H

#include "utils/reltrigger.h"

typedef enum ZklTriggerKind
{
	ZKL_NO_GUARD,
	ZKL_EXTENSION_GUARD,		/* zk_fence_guard of this library */
	ZKL_TARGET_GUARD,			/* that of zklock-target.sql */
	ZKL_COMPUTED_GUARD			/* a function that reaches zk_fence_require */
} ZklTriggerKind;

/*
 * Returns the kind of a trigger of this database, of which it needs the function and the arguments. A VOLATILE
 * function defeats the snapshot check, and counts as a guard only "with_volatile". A dropped function is no guard.
 */
extern ZklTriggerKind zkl_trigger_kind(const Trigger *trigger, bool with_volatile);

#endif							/* ZKL_KIND_H */
