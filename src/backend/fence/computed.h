/*-------------------------------------------------------------------------
 *
 * computed.h
 *	  Recognize a guard with a computed name.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_COMPUTED_H
#define ZKL_COMPUTED_H

#include "utils/reltrigger.h"

/* Is the trigger's function STABLE, and can it reach zk_fence_require? This reads only the catalog. */
extern bool zkl_is_computed_guard(const Trigger *trigger);

#endif							/* ZKL_COMPUTED_H */
