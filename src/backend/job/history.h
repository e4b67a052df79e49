/*-------------------------------------------------------------------------
 *
 * history.h
 *	  Write one line to the server log for each attempt at a tick.
 *
 * An attempt is identified by the job's name and its lock's token. Names are UTF-8.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_HISTORY_H
#define ZKL_HISTORY_H

#include "datatype/timestamp.h"

#include "backend/job/rules/status.h"

/* Notes a start. If the backend exits before the attempt ends, it logs the attempt as failed. */
extern void zkl_history_start(const char *job, int64 token, TimestampTz tick, const char *caller);

/* Logs the end of an attempt whose start was noted. "error" can be NULL. Reads no catalog. */
extern void zkl_history_end(const char *job, int64 token, ZklEnding ending, const char *error);

#endif							/* ZKL_HISTORY_H */
