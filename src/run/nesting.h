/*-------------------------------------------------------------------------
 *
 * nesting.h
 *	  Recognize a run inside the command of another run with the same name.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_NESTING_H
#define ZKL_RUN_NESTING_H

#include <stdbool.h>

/*
 * Adds this run to the environment. The calling process must be about to execute the command.
 * Returns false if memory is short.
 */
extern bool nesting_export(const char *name, const char *holder);

/*
 * Is this process part of the command of a run with that name? Unless "holder" is NULL, that text must
 * also contain the run's holder.
 */
extern bool nesting_is_inside(const char *name, const char *holder);

#endif							/* ZKL_RUN_NESTING_H */
