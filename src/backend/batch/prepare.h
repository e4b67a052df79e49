/*-------------------------------------------------------------------------
 *
 * prepare.h
 *	  Connect the sides of a batch, and read the definitions of its tables.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_PREPARE_H
#define ZKL_BATCH_PREPARE_H

#include "backend/batch/state.h"

/* Returns the state for a call, in the current memory context. Nothing is connected yet. */
extern ZklBatch *zkl_batch_create(const ZklBatchRequest *request);

/* Connects both sides. The caller must close the links, also after an error. */
extern void zkl_batch_connect(ZklBatch *batch);

/* Reads and checks the definitions of the tables, and builds the statements. No transaction may be open. */
extern void zkl_batch_describe(ZklBatch *batch);

#endif							/* ZKL_BATCH_PREPARE_H */
