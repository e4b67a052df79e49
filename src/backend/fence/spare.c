/*-------------------------------------------------------------------------
 *
 * spare.c
 *	  Shared memory for a target that need not preload the library.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"

#include "backend/fence/spare.h"

void *
zkl_spare_memory(ZklSpareMemory *memory)
{
	MemoryContext caller = CurrentMemoryContext;
	uint32		holdoff = InterruptHoldoffCount;
	bool		found;

	if (memory->was_requested)
		return memory->address;
	PG_TRY();
	{
		memory->address = ShmemInitStruct(memory->name, memory->size, &found);
	}
	PG_CATCH();
	{
		if (geterrcode() != ERRCODE_OUT_OF_MEMORY)
			PG_RE_THROW();
		MemoryContextSwitchTo(caller);
		FlushErrorState();

		/* PostgreSQL 19 raises this error while it holds ShmemIndexLock. */
		LWLockReleaseAll();
		InterruptHoldoffCount = holdoff;
	}
	PG_END_TRY();
	memory->was_requested = true;
	return memory->address;
}
