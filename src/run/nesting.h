/*-------------------------------------------------------------------------
 *
 * nesting.h
 *	  Recognize a run inside the command of another run with the same name.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_NESTING_H
#define ZKL_NESTING_H

#include <sys/types.h>

/* Does a run that holds the lock wait for this process? */
typedef enum Nesting
{
	NESTING_NONE,
	NESTING_POSSIBLE,
	NESTING_CERTAIN
} Nesting;

/*
 * Adds this run to the environment. The calling process must be about to execute the command.
 * Returns false if memory is short.
 */
extern bool nesting_export(const char *name, const char *holder, pid_t wrapper_group);

/* "holder" is that of the lock. If it is NULL, the result is never certain. */
extern Nesting nesting_find(const char *name, bool is_job, const char *holder);

#endif							/* ZKL_NESTING_H */
