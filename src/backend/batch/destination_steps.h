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

/*
 * Tries a plain INSERT in another database. Returns true if each row now has an equal copy; the caller must
 * then end the transaction. Otherwise nothing is written, and no transaction is open.
 */
extern bool zkl_destination_put_new(ZklChunk *chunk);

/* Removes the rows that have an equal copy. That writes nothing, and leaves no transaction open. */
extern void zkl_destination_skip_present(ZklChunk *chunk);

/* Commits a transaction that "put" has begun. When this returns, the synchronous standbys have the copies. */
extern void zkl_destination_commit(const ZklBatch *batch);

#endif							/* ZKL_BATCH_DESTINATION_STEPS_H */
