/*-------------------------------------------------------------------------
 *
 * chunk_state.c
 *	  What the steps of one chunk share.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/batch/chunk_state.h"
#include "backend/batch/lock_wait.h"

void
zkl_present_token(const ZklBatch *batch, const ZklSide *side)
{
	const ZklBatchRequest *request = batch->request;

	zkl_side_present(side, request->procedure, zkl_batch_encode(batch, request->resource), request->token);
}

/* A probe is rolled back anyway, and its rows run again if it passes. */
bool
zkl_end_write(const ZklChunk *chunk, ZklSide *side)
{
	if (chunk->mode == ZKL_CHUNK_PROBE)
		zkl_lock_wait_forget_write(side);
	return zkl_lock_wait_trusts_write(side);
}

int
zkl_read_position(const char *text, int count, char **end)
{
	long		position = strtol(text, end, 10);

	if (position < 1 || position > count)
		elog(ERROR, "invalid position in a chunk");
	return (int) position;
}

void
zkl_keep_rows(ZklRows *rows, const bool *flags, bool kept)
{
	int			count = 0;

	for (int row = 0; row < rows->nrows; row++)
		if (flags[row + 1] == kept)
			rows->values[count++] = rows->values[row];
	rows->nrows = count;
}
