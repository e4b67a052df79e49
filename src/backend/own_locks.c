/*-------------------------------------------------------------------------
 *
 * own_locks.c
 *	  List this backend's locks in PostgreSQL's lock manager.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/own_locks.h"
#include "common/compat.h"

static List *
add_lock(List *locks, const LOCKTAG *tag, LOCKMASK modes)
{
	ZklOwnLock *lock;

	if (modes == 0)
		return locks;
	lock = palloc(sizeof(ZklOwnLock));
	lock->tag = *tag;
	lock->modes = modes;
	return lappend(locks, lock);
}

List *
zkl_own_locks(void)
{
	List	   *locks = NIL;

	/*
	 * Only this backend writes the OIDs of its fast path. A slot keeps its
	 * OID after a release, and after a transfer to the shared table.
	 */
	for (int slot = 0; slot < FastPathLockSlotsPerBackend(); slot++)
	{
		LOCKTAG		tag;
		LOCKMASK	modes = 0;

		SET_LOCKTAG_RELATION(tag, MyDatabaseId, MyProc->fpRelId[slot]);
		for (LOCKMODE mode = AccessShareLock; OidIsValid(tag.locktag_field2) && mode <= RowExclusiveLock; mode++)
			modes |= LockHeldByMe(&tag, mode, false) ? LOCKBIT_ON(mode) : 0;
		locks = add_lock(locks, &tag, modes);
	}
	for (int partition = 0; partition < NUM_LOCK_PARTITIONS; partition++)
	{
		PROCLOCK   *held = NULL;

		LWLockAcquire(LockHashPartitionLockByIndex(partition), LW_SHARED);
		while ((held = ZKL_NEXT_OWN_PROCLOCK(&MyProc->myProcLocks[partition], held)) != NULL)
			locks = add_lock(locks, &held->tag.myLock->tag, held->holdMask);
		LWLockRelease(LockHashPartitionLockByIndex(partition));
	}
	return locks;
}
