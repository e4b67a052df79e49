/*-------------------------------------------------------------------------
 *
 * chunk_sql.h
 *	  Send a chunk to a side, and read it in the statements there.
 *
 * dblink has no parameters. A chunk is therefore sent as one array for each column, in settings of the
 * transaction. The statements read it from there, so they are the same for every chunk, and the log of
 * an error does not contain the rows.
 *
 * A statement that runs with the database's own search path qualifies every name. Its own names contain a
 * space, so that they hide no name of the user's condition.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_CHUNK_SQL_H
#define ZKL_BATCH_CHUNK_SQL_H

#include "backend/batch/side.h"

/* The number of a row in the chunk, from 1. */
#define ZKL_POSITION		"\"zk position\""

/* Adds the statement that makes "count" columns of the rows, beginning with "first", the chunk. */
extern void zkl_chunk_add(const ZklSide *side, const ZklRows *rows, int first, int count);

/* Returns the chunk as an item of FROM. It has the text columns "zk 0" and so on, and ZKL_POSITION. */
extern char *zkl_chunk_rows(int ncolumns);

/*
 * Returns the condition that a row of "table", called "alias", has the key of the chunk's row. The chunk
 * has the columns of "source".
 */
extern char *zkl_chunk_has_key(const ZklTable *table, const char *alias, const ZklTable *source);

/* Returns the text of a column of "t", as a chunk has it. The expression needs the neutral settings. */
extern char *zkl_chunk_text_of(const ZklColumn *column);

#endif							/* ZKL_BATCH_CHUNK_SQL_H */
