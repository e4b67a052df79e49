/*-------------------------------------------------------------------------
 *
 * plan.h
 *	  Build the statements of a batch from the definitions of its tables.
 *
 * dblink has no parameters. A chunk therefore travels as one array for each column, in settings of the
 * transaction. The statements read it from there, so they are the same for every chunk, and the log of
 * an error does not contain the rows.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_PLAN_H
#define ZKL_BATCH_PLAN_H

#include "backend/batch/side.h"

/* The result of the statement "read" has these columns. */
enum
{
	ZKL_READ_POSITION,			/* of the key in the chunk, from 1 */
	ZKL_READ_FULL,				/* true if the chunk is cut after this row */
	ZKL_READ_VALUES				/* the source's columns follow */
};

/* A reason to refuse rows. */
typedef struct ZklHazard
{
	const char *problem;		/* follows the label of the source */
	const char *hint;
} ZklHazard;

/* A "verdict" is null, or a position in the list of hazards. "Own" and "neutral" name the settings. */
typedef struct ZklBatchPlan
{
	/* In the source, for all rows that meet the condition: */
	const char *check;			/* own; returns a verdict. NULL without
								 * hazards */
	const char *count;			/* own */
	const char *list;			/* own; declares the cursor of their keys */

	/* In the source, for a chunk of keys: */
	const char *read;			/* neutral; locks the rows, and returns them */
	const char *take;			/* own; deletes those that meet the condition.
								 * Returns a verdict, and their positions */
	const char *remaining;		/* own; counts those that meet it */

	/* In the destination, for a chunk of rows: */
	const char *insert;			/* own; returns the number of written rows */
	const char *compare;		/* neutral; returns the position of each row
								 * that differs, and of its first such column.
								 * That is null for a missing row */

	List	   *hazards;		/* of ZklHazard */
} ZklBatchPlan;

#define ZKL_BATCH_CURSOR	"zk_batch_keys"

/* "destination" is NULL for a purge. The condition must be a complete expression. */
extern ZklBatchPlan zkl_plan_build(const ZklSide *source, const ZklSide *destination, const char *condition);

/* Does the condition look as if it had a subquery? No safety depends on the result. */
extern bool zkl_plan_has_subquery(const char *condition);

/* Adds the statement that makes "count" columns of the rows, beginning with "first", the chunk. */
extern void zkl_plan_add_chunk(const ZklSide *side, const ZklRows *rows, int first, int count);

#endif							/* ZKL_BATCH_PLAN_H */
