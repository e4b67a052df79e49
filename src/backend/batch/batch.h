/*-------------------------------------------------------------------------
 *
 * batch.h
 *	  Move, copy or purge the rows of a table in chunks.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_BATCH_H
#define ZKL_BATCH_BATCH_H

/* The checked arguments of a call. Texts are in the encoding of this database. */
typedef struct ZklBatchRequest
{
	Oid			procedure;
	bool		deletes;
	bool		copies;
	bool		overwrites;
	bool		dry_run;
	const char *source;			/* foreign server; NULL for this database */
	const char *destination;
	const char *source_table;	/* a name, in the syntax of SQL */
	const char *destination_table;
	const char *condition;
	const char *date_order;		/* in which the caller prints dates; NULL for
								 * ISO */
	int			chunk_rows;
	int64		chunk_delay;	/* in microseconds */
	const char *resource;		/* NULL in a dry run */
	int64		token;
} ZklBatchRequest;

/*
 * Runs the batch, and reports its result in a NOTICE. Needs a nonatomic SPI connection, and a transaction
 * that has no snapshot yet. Leaves no connection or cursor open, also after an error.
 */
extern void zkl_batch_run(const ZklBatchRequest *request);

#endif							/* ZKL_BATCH_BATCH_H */
