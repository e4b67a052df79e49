/*-------------------------------------------------------------------------
 *
 * destination_steps.h
 *	  The steps of a chunk in the destination.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_DESTINATION_STEPS_H
#define ZKL_BATCH_DESTINATION_STEPS_H

#include "backend/batch/chunk_state.h"

/*
 * Writes the rows, and removes those whose copies differ. With "begins", it begins a transaction. The caller
 * must end the transaction.
 */
extern ZklChunkOutcome zkl_destination_put(ZklChunk *chunk, bool begins);

#endif							/* ZKL_BATCH_DESTINATION_STEPS_H */
