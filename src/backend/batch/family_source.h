/*-------------------------------------------------------------------------
 *
 * family_source.h
 *	  The steps of a move with children in the source.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_FAMILY_SOURCE_H
#define ZKL_BATCH_FAMILY_SOURCE_H

#include "backend/batch/chunk_state.h"

/* Begins the source's transaction, and reads and deletes the chunk's families. The caller must end the transaction. */
extern ZklChunkOutcome zkl_family_take(ZklChunk *chunk);

#endif							/* ZKL_BATCH_FAMILY_SOURCE_H */
