/*-------------------------------------------------------------------------
 *
 * chunk.c
 *	  Move, copy or purge one chunk of rows.
 *
 * A move takes three steps:
 *
 * 1. In the source: present the token, lock the rows, and delete those that still meet the condition.
 * 2. In the destination: present the token, insert the rows, read them again, compare, and commit.
 * 3. In the source: commit.
 *
 * Because the deletion comes first, the application cannot change a row after it was read, and a foreign
 * key or a trigger refuses before anything is copied. A failure between steps 2 and 3 leaves the chunk
 * in both tables, and the next attempt finds equal copies. A copy deletes nothing, and a purge has no
 * step 2.
 *
 * Each side checks the definition of its table after it has locked the table. If that has changed, the
 * chunk is rolled back.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/batch/chunk.h"
#include "backend/batch/destination_steps.h"
#include "backend/batch/source_steps.h"

/* Commits the source's transaction if the chunk is done, and otherwise rolls it back. */
static void
end_source(const ZklChunk *chunk, ZklChunkOutcome outcome)
{
	if (outcome == ZKL_CHUNK_DONE)
		zkl_side_commit(&chunk->batch->source);
	else
		zkl_side_rollback(&chunk->batch->source);
}

/* The same for the destination. */
static void
end_destination(const ZklChunk *chunk, ZklChunkOutcome outcome)
{
	if (outcome == ZKL_CHUNK_DONE)
		zkl_destination_commit(chunk->batch);
	else
		zkl_side_rollback(&chunk->batch->destination);
}

/* Steps 2 and 3 of a move. One different row rolls the whole chunk back, because all its rows are deleted. */
static ZklChunkOutcome
move_rows(ZklChunk *chunk)
{
	const ZklBatch *batch = chunk->batch;
	bool		is_separate = batch->destination.link != batch->source.link;
	int			taken = chunk->rows->nrows;
	ZklChunkOutcome outcome = zkl_destination_put(chunk, is_separate);

	if (is_separate)
		end_destination(chunk, outcome);
	end_source(chunk, outcome);
	if (outcome == ZKL_CHUNK_DONE)
		chunk->counts.done = taken;
	else
		chunk->counts.refused = taken;
	return outcome;
}

/*
 * Step 2 of a copy. A different copy can be one that this transaction has written. The transaction is then
 * rolled back, and the other rows are written again.
 */
static ZklChunkOutcome
copy_rows(ZklChunk *chunk)
{
	ZklBatchCounts *counts = &chunk->counts;
	int			taken = chunk->rows->nrows;
	ZklChunkOutcome outcome = ZKL_CHUNK_DIFFERS;

	if (taken == 0)
		return ZKL_CHUNK_DONE;
	while (outcome == ZKL_CHUNK_DIFFERS && chunk->rows->nrows > 0)
	{
		outcome = zkl_destination_put(chunk, true);
		end_destination(chunk, outcome);
	}

	counts->done = Min(chunk->written, chunk->rows->nrows);
	counts->present = chunk->rows->nrows - counts->done;
	counts->refused = taken - chunk->rows->nrows;
	return outcome;
}

/* Takes all steps, and ends the transactions. */
static ZklChunkOutcome
take_steps(ZklChunk *chunk)
{
	const ZklBatchRequest *request = chunk->batch->request;
	const ZklSide *source = &chunk->batch->source;
	ZklChunkOutcome outcome;
	int			found;

	zkl_source_read(chunk);
	found = chunk->rows->nrows;
	outcome = zkl_source_take(chunk);
	if (outcome != ZKL_CHUNK_DONE)
	{
		if (request->deletes)
			zkl_side_rollback(source);
		return outcome;
	}
	zkl_source_count_others(chunk, found);

	if (!request->deletes)
		return copy_rows(chunk);
	if (!request->copies || chunk->rows->nrows == 0)
	{
		zkl_side_commit(source);
		chunk->counts.done = chunk->rows->nrows;
		return ZKL_CHUNK_DONE;
	}
	return move_rows(chunk);
}

/* Adds the counts of a chunk to those of the call. */
static void
add_counts(ZklBatchCounts *total, const ZklBatchCounts *counts)
{
	total->done += counts->done;
	total->present += counts->present;
	total->locked += counts->locked;
	total->changed += counts->changed;
	total->vanished += counts->vanished;
	total->refused += counts->refused;
}

ZklChunkOutcome
zkl_chunk_run(ZklBatch *batch, ZklRows *keys)
{
	ZklChunk	chunk = {.batch = batch, .keys = keys};
	ZklChunkOutcome outcome = take_steps(&chunk);

	if (outcome != ZKL_CHUNK_ALTERED)
		add_counts(&batch->counts, &chunk.counts);
	return outcome;
}
