/*-------------------------------------------------------------------------
 *
 * family_destination.h
 *	  The steps of a move with children in the destination.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_FAMILY_DESTINATION_H
#define ZKL_BATCH_FAMILY_DESTINATION_H

#include "backend/batch/chunk_state.h"

/*
 * Writes the chunk's families, and raises an error unless the destination then has exactly those. With "begins", it
 * begins a transaction. The caller must end the transaction.
 */
extern ZklChunkOutcome zkl_family_put(ZklChunk *chunk, bool begins);

#endif							/* ZKL_BATCH_FAMILY_DESTINATION_H */
