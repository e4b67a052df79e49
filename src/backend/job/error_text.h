/*-------------------------------------------------------------------------
 *
 * error_text.h
 *	  The text of an error, as a job's record stores it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ERROR_TEXT_H
#define ZKL_ERROR_TEXT_H

/*
 * A batch is about to throw this error. If its message must be replaced, last_error still has the label of the
 * table at fault, which can be NULL, and the number of bad rows.
 */
extern void zkl_job_note_batch_error(const ErrorData *error, const char *table, int64 rows_left);

/* Returns the error as last_error shows it, in the database's encoding. */
extern char *zkl_job_error_text(const ErrorData *error);

/* The same with the values in its message, for the server's log. */
extern char *zkl_job_whole_error_text(const ErrorData *error);

#endif							/* ZKL_ERROR_TEXT_H */
