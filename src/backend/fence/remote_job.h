/*-------------------------------------------------------------------------
 *
 * remote_job.h
 *	  What a target knows of the jobs that run their commands in it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_FENCE_REMOTE_JOB_H
#define ZKL_FENCE_REMOTE_JOB_H

/*
 * Returns the token that the badge of the client's statement has for this resource, or 0. A badge counts only if the
 * client could present that token itself. "function" is one of the extension.
 */
extern int64 zkl_token_of_badge(Oid function, const char *resource);

#endif							/* ZKL_FENCE_REMOTE_JOB_H */
