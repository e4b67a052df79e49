/*-------------------------------------------------------------------------
 *
 * driver.h
 *	  Move, copy or purge the rows of a table in chunks.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_DRIVER_H
#define ZKL_BATCH_DRIVER_H

#include "backend/batch/state.h"

/*
 * Runs the batch, and reports its result in a NOTICE. Needs a nonatomic SPI connection, and a transaction
 * that has no snapshot yet. Leaves no connection or file open, also after an error. Returns false if the
 * deadline of the job has stopped the batch.
 */
extern bool zkl_batch_run(const ZklBatchRequest *request);

#endif							/* ZKL_BATCH_DRIVER_H */
