/*-------------------------------------------------------------------------
 *
 * source_steps.c
 *	  The steps of a chunk in the source.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/batch/chunk_sql.h"
#include "backend/batch/source_steps.h"
#include "backend/batch/table.h"

/* Returns the number of rows that this backend has deleted in all tables, since some earlier time. */
static const char *const count_deleted_rows =
"SELECT sum(pg_stat_get_xact_tuples_deleted(oid)) FROM pg_class WHERE relkind = 'r'";

void
zkl_source_read(ZklChunk *chunk)
{
	const ZklBatch *batch = chunk->batch;
	const ZklSide *source = &batch->source;
	int			ncolumns = ZKL_READ_VALUES + list_length(source->table.columns);
	char	  **last;

	zkl_side_begin(source);
	if (batch->request->deletes)
		zkl_present_token(batch, source);
	zkl_side_select(source, ZKL_SETTINGS_NEUTRAL);
	zkl_chunk_add(source, chunk->keys, 0, source->table.nkeys);
	chunk->rows = zkl_side_query(source, ncolumns, batch->source_sql.read);
	if (chunk->rows->nrows == 0)
		return;
	last = chunk->rows->values[chunk->rows->nrows - 1];
	if (zkl_is_true(last[ZKL_READ_FULL]))
		chunk->keys->nrows = zkl_read_position(last[ZKL_READ_POSITION], chunk->keys->nrows, NULL);
}

/* Keeps only the rows that are in the list of the statement "take". */
static void
keep_taken_rows(ZklRows *rows, char *list)
{
	bool	   *is_taken = palloc0(rows->nrows + 1);

	while (list != NULL && *list != '\0')
		is_taken[zkl_read_position(list, rows->nrows, &list)] = true;
	zkl_keep_rows(rows, is_taken, true);
}

ZklChunkOutcome
zkl_source_take(ZklChunk *chunk)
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

void
zkl_source_count_others(ZklChunk *chunk, int found)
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
