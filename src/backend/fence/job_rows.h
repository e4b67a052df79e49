/*-------------------------------------------------------------------------
 *
 * job_rows.h
 *	  What a database knows of the jobs that run their commands in it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_FENCE_JOB_ROWS_H
#define ZKL_FENCE_JOB_ROWS_H

/*
 * zk_fence_job tells a remote job what SQL alone cannot find out. Each of these settings has the text of an array until
 * the transaction ends. A managed target, or one of version 1.16, leaves them unset.
 */

/* After the step "enter": the processes of the job's attempts that hold locks of zklock. */
#define ZKL_HOLDERS_SETTING		"zklock_job.holders"

/* After the step "begin": the custom settings that the session has set. pg_settings omits them. */
#define ZKL_CUSTOM_SETTING		"zklock_job.custom"

/*
 * Returns the token of the job's latest attempt whose command has reached its end in this database, or 0. It waits for
 * a commit of that record, and creates a missing row. The caller must hold the job's lock, but needs no privilege.
 */
extern int64 zkl_finished_read(Oid function, const char *resource);

/* Makes this token that of the record. */
extern void zkl_finished_write(Oid function, const char *resource, int64 token);

#endif							/* ZKL_FENCE_JOB_ROWS_H */
