/*-------------------------------------------------------------------------
 *
 * spare_memory.c
 *	  Use up the server's spare shared memory when the library is loaded.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "storage/shmem.h"

PG_MODULE_MAGIC;

void		_PG_init(void);

void
_PG_init(void)
{
	while (ShmemAllocNoError(1024) != NULL)
		continue;
}
