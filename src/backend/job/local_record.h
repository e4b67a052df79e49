/*-------------------------------------------------------------------------
 *
 * local_record.h
 *	  Record in this database that a job's local command has reached its end.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_LOCAL_RECORD_H
#define ZKL_LOCAL_RECORD_H

/* "function" is one of the extension, and leads to zk_fence. "job" is in the database's encoding. */

/* Has the database had the update to version 1.17? Until then, its subscribers need not have zk_fence. */
extern bool zkl_local_record_is_enabled(void);

/*
 * Returns the token of the latest attempt whose command has reached its end here, or 0. It first waits for a commit of
 * that record that is in progress. Requires the job's lock and a nonatomic SPI connection, and commits.
 */
extern int64 zkl_local_record_read(Oid function, const char *job);

/* Records this attempt's token, after its command. The caller must commit. */
extern void zkl_local_record_write(Oid function, const char *job, int64 token);

#endif							/* ZKL_LOCAL_RECORD_H */
