/*-------------------------------------------------------------------------
 *
 * outdated.c
 *	  Remember the marks whose own token has become stale.
 *
 * A mark is outdated if a transaction's first token for the resource was higher, and the snapshot
 * check then refused that transaction. Its rollback restores the mark. A busy former holder could
 * therefore keep writing, and cause the same failure at each attempt of the new holder. So guards
 * refuse the token of an outdated mark.
 *
 * Only the first token counts, because a transaction that began with the mark's token needs that token
 * for its retry, even if it has rolled back that savepoint. The higher token is not remembered, because a
 * mistyped one would refuse later holders.
 *
 * A ring in shared memory has the fingerprints of the latest outdated marks. A new mark or a reset
 * changes the fingerprint, so no entry has to be removed. Safety does not depend on the ring: a
 * forgotten entry costs the new holder another attempt.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"

#include "backend/fence/outdated.h"

#define RING_SIZE	512

/*
 * New shared memory contains zeros, which are an empty ring. A server that does not preload zklock can
 * run two versions of the library at once, so another layout needs another name.
 */
#define RING_NAME	"zklock outdated marks"

typedef struct Ring
{
	pg_atomic_uint64 added;
	pg_atomic_uint64 fingerprints[RING_SIZE];
} Ring;

/*
 * A target need not preload the library, so the ring comes from the server's spare shared memory.
 * Returns NULL if that is used up, as it is after an overflow of the lock table.
 */
static Ring *
attach(void)
{
	static Ring *ring = NULL;
	static bool tried = false;
	MemoryContext caller = CurrentMemoryContext;
	uint32		holdoff = InterruptHoldoffCount;
	bool		found;

	if (tried)
		return ring;
	PG_TRY();
	{
		ring = ShmemInitStruct(RING_NAME, sizeof(Ring), &found);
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
	tried = true;
	return ring;
}

bool
zkl_outdated_contains(uint64 fingerprint)
{
	Ring	   *ring = attach();
	uint64		added = ring != NULL ? pg_atomic_read_u64(&ring->added) : 0;

	for (uint64 i = 0; i < Min(added, RING_SIZE); i++)
		if (pg_atomic_read_u64(&ring->fingerprints[i]) == fingerprint)
			return true;
	return false;
}

void
zkl_outdated_add(uint64 fingerprint)
{
	Ring	   *ring = attach();

	if (ring != NULL && !zkl_outdated_contains(fingerprint))
		pg_atomic_write_u64(&ring->fingerprints[pg_atomic_fetch_add_u64(&ring->added, 1) % RING_SIZE], fingerprint);
}
