/*-------------------------------------------------------------------------
 *
 * descriptors.c
 *	  Occupy many descriptors of the backend that loads this library, as io_uring does.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <unistd.h>

#include "fmgr.h"

#define DESCRIPTORS		500

PG_MODULE_MAGIC;

extern PGDLLEXPORT void _PG_init(void);

void
_PG_init(void)
{
	for (int i = 0; i < DESCRIPTORS; i++)
		if (dup(STDERR_FILENO) < 0)
			elog(ERROR, "could not duplicate a descriptor: %m");
}
