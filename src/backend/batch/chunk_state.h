/*-------------------------------------------------------------------------
 *
 * chunk_state.h
 *	  What the steps of one chunk share.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_CHUNK_STATE_H
#define ZKL_BATCH_CHUNK_STATE_H

#include "backend/batch/effects.h"
#include "backend/batch/state.h"

typedef enum ZklChunkOutcome
{
	ZKL_CHUNK_DONE,
	ZKL_CHUNK_DIFFERS,			/* a copy differs */
	ZKL_CHUNK_ALTERED			/* the tables must be described again */
} ZklChunkOutcome;

typedef struct ZklChunk
{
	ZklBatch   *batch;
	ZklRows    *keys;
	ZklRows    *rows;			/* of "read"; each step removes those that it
								 * has no use for */
	ZklRows    *taken;			/* the result of "take" */
	ZklEffects	effects;		/* of the deletion */
	int			written;		/* by the last insertion */
	ZklBatchCounts counts;
} ZklChunk;

/* Presents the call's token in the side's transaction. */
extern void zkl_present_token(const ZklBatch *batch, const ZklSide *side);

/* Reads a position from 1 to "count", as strtol() does. It is checked, because it comes from another server. */
extern int	zkl_read_position(const char *text, int count, char **end);

/* Removes the rows whose flag is not "kept". The flags are numbered from 1. */
extern void zkl_keep_rows(ZklRows *rows, const bool *flags, bool kept);

#endif							/* ZKL_BATCH_CHUNK_STATE_H */
