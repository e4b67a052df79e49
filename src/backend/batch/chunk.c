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

#include "utils/builtins.h"

#include "backend/batch/chunk.h"
#include "backend/batch/chunk_sql.h"
#include "backend/batch/table.h"

typedef struct Chunk
{
	ZklBatch   *batch;
	ZklRows    *keys;
	ZklRows    *rows;			/* of "read"; each step removes those that it
								 * has no use for */
	int			written;		/* by the last insertion */
	ZklBatchCounts counts;
} Chunk;

/* Returns the number of rows that this backend has deleted in all tables, since some earlier time. */
static const char *const count_deleted_rows =
"SELECT sum(pg_stat_get_xact_tuples_deleted(oid)) FROM pg_class WHERE relkind = 'r'";

/* Presents the call's token in the side's transaction. */
static void
present_token(const ZklBatch *batch, const ZklSide *side)
{
	const ZklBatchRequest *request = batch->request;

	zkl_side_present(side, request->procedure, zkl_batch_encode(batch, request->resource), request->token);
}

/* Reads a position from 1 to "count". It is checked, because it comes from another server. */
static int
read_position(const char *text, int count, char **end)
{
	long		position = strtol(text, end, 10);

	if (position < 1 || position > count)
		elog(ERROR, "invalid position in a chunk");
	return (int) position;
}

/* Removes the rows whose flag is not "kept". The flags are numbered from 1. */
static void
keep_rows(ZklRows *rows, const bool *flags, bool kept)
{
	int			count = 0;

	for (int row = 0; row < rows->nrows; row++)
		if (flags[row + 1] == kept)
			rows->values[count++] = rows->values[row];
	rows->nrows = count;
}

/* Begins step 1. Reads the rows, and drops the keys that do not fit into the chunk. */
static void
read_rows(Chunk *chunk)
{
	const ZklBatch *batch = chunk->batch;
	const ZklSide *source = &batch->source;
	int			ncolumns = ZKL_READ_VALUES + list_length(source->table.columns);
	char	  **last;

	zkl_side_begin(source);
	if (batch->request->deletes)
		present_token(batch, source);
	zkl_side_select(source, ZKL_SETTINGS_NEUTRAL);
	zkl_chunk_add(source, chunk->keys, 0, source->table.nkeys);
	chunk->rows = zkl_side_query(source, ncolumns, batch->source_sql.read);
	if (chunk->rows->nrows == 0)
		return;
	last = chunk->rows->values[chunk->rows->nrows - 1];
	if (zkl_is_true(last[ZKL_READ_FULL]))
		chunk->keys->nrows = read_position(last[ZKL_READ_POSITION], chunk->keys->nrows, NULL);
}

/* Keeps only the rows that are in the list of the statement "take". */
static void
keep_taken_rows(ZklRows *rows, char *list)
{
	bool	   *is_taken = palloc0(rows->nrows + 1);

	while (list != NULL && *list != '\0')
		is_taken[read_position(list, rows->nrows, &list)] = true;
	keep_rows(rows, is_taken, true);
}

/* Completes step 1. Keeps the rows that meet the condition, and deletes them unless this is a copy. */
static ZklChunkOutcome
take_rows(Chunk *chunk)
{
	const ZklBatch *batch = chunk->batch;
	const ZklSide *source = &batch->source;
	bool		counts_deletions = zkl_side_uses(source, ZKL_USE_MOVE_FROM) && source->table.has_delete_triggers;
	ZklRows    *before = NULL;
	ZklRows    *after = NULL;
	ZklRows    *taken;
	ZklRows    *version;

	if (counts_deletions)
		before = zkl_link_add(source->link, 1, count_deleted_rows);
	zkl_chunk_add(source, chunk->rows, ZKL_READ_VALUES, source->table.nkeys);
	zkl_side_select(source, ZKL_SETTINGS_OWN);
	taken = zkl_link_add(source->link, ZKL_TAKE_COLUMNS, batch->source_sql.take);
	zkl_side_select(source, ZKL_SETTINGS_NEUTRAL);
	if (counts_deletions)
		after = zkl_link_add(source->link, 1, count_deleted_rows);
	version = zkl_table_add_version(source);
	zkl_side_run(source);

	if (!zkl_table_has_version(source, version))
		return ZKL_CHUNK_ALTERED;
	zkl_refuse_hazard(source, &batch->source_sql, taken->values[0][ZKL_TAKE_VERDICT]);
	keep_taken_rows(chunk->rows, taken->values[0][ZKL_TAKE_LIST]);
	if (counts_deletions && zkl_only_number(after) - zkl_only_number(before) != chunk->rows->nrows)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s has a trigger that deletes other rows, which the move would not copy", source->label),
				 errhint("Move those rows first.")));
	return ZKL_CHUNK_DONE;
}

/* Counts the keys whose rows were not taken. The read has found that many rows, and skipped the locked ones. */
static void
count_other_keys(Chunk *chunk, int found)
{
	const ZklBatch *batch = chunk->batch;
	const ZklSide *source = &batch->source;
	ZklBatchCounts *counts = &chunk->counts;

	if (batch->request->deletes && found < chunk->keys->nrows)
	{
		zkl_chunk_add(source, chunk->keys, 0, source->table.nkeys);
		zkl_side_select(source, ZKL_SETTINGS_OWN);
		counts->locked = zkl_only_number(zkl_side_query(source, 1, batch->source_sql.remaining));
	}
	counts->changed = found - chunk->rows->nrows;
	counts->vanished = chunk->keys->nrows - found - counts->locked;
}

/* Describes a row of the statement "compare" for the error at the end of the call. */
static void
note_difference(const Chunk *chunk, char **difference)
{
	ZklBatch   *batch = chunk->batch;
	const ZklTable *table = &batch->source.table;
	int			position = read_position(difference[ZKL_COMPARE_POSITION], chunk->rows->nrows, NULL);
	char	  **values = chunk->rows->values[position - 1] + ZKL_READ_VALUES;
	MemoryContext caller = MemoryContextSwitchTo(batch->context);
	char	   *key = zkl_describe_key(table, values);

	if (difference[ZKL_COMPARE_COLUMN] == NULL)
		batch->difference = psprintf("does not keep the row with %s", key);
	else
	{
		const ZklColumn *column = zkl_column_at(table, pg_strtoint32(difference[ZKL_COMPARE_COLUMN]));

		batch->difference = psprintf("has another value in the column %s for the row with %s", column->name, key);
	}
	MemoryContextSwitchTo(caller);
}

/* Step 2, without its commit. With "begins", it begins a transaction. Removes the rows whose copies differ. */
static ZklChunkOutcome
put_rows(Chunk *chunk, bool begins)
{
	const ZklBatch *batch = chunk->batch;
	const ZklSide *destination = &batch->destination;
	bool	   *differs = palloc0(chunk->rows->nrows + 1);
	ZklRows    *written;
	ZklRows    *different;
	ZklRows    *version;

	if (begins)
		zkl_side_begin(destination);
	zkl_side_select(destination, ZKL_SETTINGS_OWN);
	zkl_chunk_add(destination, chunk->rows, ZKL_READ_VALUES, list_length(batch->source.table.columns));

	/* After an error, a server logs all statements of that round trip. */
	if (zkl_side_is_remote(destination))
		zkl_side_run(destination);
	if (begins)
		present_token(batch, destination);
	written = zkl_link_add(destination->link, 1, batch->destination_sql.insert);
	zkl_side_select(destination, ZKL_SETTINGS_NEUTRAL);
	different = zkl_link_add(destination->link, ZKL_COMPARE_COLUMNS, batch->destination_sql.compare);
	version = zkl_table_add_version(destination);
	zkl_side_run(destination);

	if (!zkl_table_has_version(destination, version))
		return ZKL_CHUNK_ALTERED;
	chunk->written = (int) zkl_only_number(written);
	if (different->nrows == 0)
		return ZKL_CHUNK_DONE;
	if (batch->difference == NULL)
		note_difference(chunk, different->values[0]);
	for (int row = 0; row < different->nrows; row++)
		differs[read_position(different->values[row][ZKL_COMPARE_POSITION], chunk->rows->nrows, NULL)] = true;
	keep_rows(chunk->rows, differs, false);
	return ZKL_CHUNK_DIFFERS;
}

/* Commits the side's transaction if the chunk is done, and otherwise rolls it back. */
static void
end_transaction(const ZklSide *side, ZklChunkOutcome outcome)
{
	if (outcome == ZKL_CHUNK_DONE)
		zkl_side_commit(side);
	else
		zkl_side_rollback(side);
}

/* Steps 2 and 3 of a move. One different row rolls the whole chunk back, because all its rows are deleted. */
static ZklChunkOutcome
move_rows(Chunk *chunk)
{
	const ZklBatch *batch = chunk->batch;
	bool		is_separate = batch->destination.link != batch->source.link;
	int			taken = chunk->rows->nrows;
	ZklChunkOutcome outcome = put_rows(chunk, is_separate);

	if (is_separate)
		end_transaction(&batch->destination, outcome);
	end_transaction(&batch->source, outcome);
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
copy_rows(Chunk *chunk)
{
	const ZklBatch *batch = chunk->batch;
	ZklBatchCounts *counts = &chunk->counts;
	int			taken = chunk->rows->nrows;
	ZklChunkOutcome outcome;

	zkl_side_commit(&batch->source);
	do
	{
		outcome = put_rows(chunk, true);
		end_transaction(&batch->destination, outcome);
	} while (outcome == ZKL_CHUNK_DIFFERS && chunk->rows->nrows > 0);

	counts->done = Min(chunk->written, chunk->rows->nrows);
	counts->present = chunk->rows->nrows - counts->done;
	counts->refused = taken - chunk->rows->nrows;
	return outcome;
}

/* Takes all steps, and ends the transactions. */
static ZklChunkOutcome
take_steps(Chunk *chunk)
{
	const ZklBatchRequest *request = chunk->batch->request;
	const ZklSide *source = &chunk->batch->source;
	ZklChunkOutcome outcome;
	int			found;

	read_rows(chunk);
	found = chunk->rows->nrows;
	outcome = take_rows(chunk);
	if (outcome != ZKL_CHUNK_DONE)
	{
		zkl_side_rollback(source);
		return outcome;
	}
	count_other_keys(chunk, found);

	if (!request->copies || chunk->rows->nrows == 0)
	{
		zkl_side_commit(source);
		chunk->counts.done = chunk->rows->nrows;
		return ZKL_CHUNK_DONE;
	}
	if (request->deletes)
		return move_rows(chunk);
	return copy_rows(chunk);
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
	Chunk		chunk = {.batch = batch, .keys = keys};
	ZklChunkOutcome outcome = take_steps(&chunk);

	if (outcome != ZKL_CHUNK_ALTERED)
		add_counts(&batch->counts, &chunk.counts);
	return outcome;
}
