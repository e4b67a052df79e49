/*-------------------------------------------------------------------------
 *
 * calls.h
 *	  The latest call of each job on this server.
 *
 * Backends write the table with atomic operations, so a stopped one delays no other. It is empty after a
 * restart. Names are those of the jobs' locks, in UTF-8.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_CALLS_H
#define ZKL_CALLS_H

#include "datatype/timestamp.h"
#include "port/atomics.h"

/* The coordinator keeps at most 10,000 jobs. */
#define ZKL_CALLS	16384

typedef struct ZklCallEntry
{
	pg_atomic_uint64 key;		/* hash of the name; 0 = unused */
	pg_atomic_uint64 called_at; /* a TimestampTz */
	pg_atomic_uint64 token;		/* of the latest attempt here */
	pg_atomic_uint64 warned_at; /* a ZklTime; 0 = never */
	pg_atomic_uint32 has_fault; /* its procedure did not exist */
	pg_atomic_uint32 error;		/* SQLSTATE of the latest call, or 0 */
} ZklCallEntry;

extern void zkl_calls_init(ZklCallEntry *table);

/* Records a call. "token" is that of its attempt, or 0. In a full table, it replaces an old entry. */
extern void zkl_calls_note(const char *job, int64 token);

/* Returns the time of the latest call, or DT_NOBEGIN. The call of the attempt with "running_token" lasts until now. */
extern TimestampTz zkl_calls_latest(const char *job, int64 running_token);

/*
 * Records whether the job's procedure is missing. Returns true if it is, and no such result is less than a
 * minute old.
 */
extern bool zkl_calls_note_fault(const char *job, bool has_fault);

/* Was it missing at the latest look-up, and has no attempt begun since? */
extern bool zkl_calls_has_fault(const char *job);

/* Records the SQLSTATE with which a call has failed before its attempt, or 0 for a call that has not. */
extern void zkl_calls_note_error(const char *job, int sqlerrcode);

/* Returns that SQLSTATE of the latest call, or 0. */
extern int	zkl_calls_error(const char *job);

#endif							/* ZKL_CALLS_H */
