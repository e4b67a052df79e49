/*-------------------------------------------------------------------------
 *
 * dry_run.h
 *	  Check that the statements of a chunk could run.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_DRY_RUN_H
#define ZKL_BATCH_DRY_RUN_H

#include "backend/batch/state.h"

/* Plans those statements, which raises the error for a missing privilege. No transaction may be open. */
extern void zkl_dry_run_chunk(const ZklBatch *batch);

#endif							/* ZKL_BATCH_DRY_RUN_H */
