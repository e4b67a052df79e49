/*-------------------------------------------------------------------------
 *
 * chunk.h
 *	  Move, copy or purge one chunk of rows.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_CHUNK_H
#define ZKL_BATCH_CHUNK_H

#include "backend/batch/chunk_state.h"

/*
 * Processes the rows with these keys, and adds them to the counts unless a table was altered. Reduces
 * keys->nrows if fewer rows fit into a chunk. No transaction may be open.
 */
extern ZklChunkOutcome zkl_chunk_run(ZklBatch *batch, ZklRows *keys);

#endif							/* ZKL_BATCH_CHUNK_H */
