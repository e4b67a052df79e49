/*-------------------------------------------------------------------------
 *
 * own_locks.h
 *	  List this backend's locks in PostgreSQL's lock manager.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_OWN_LOCKS_H
#define ZKL_OWN_LOCKS_H

#include "nodes/pg_list.h"
#include "storage/lock.h"

typedef struct ZklOwnLock
{
	LOCKTAG		tag;
	LOCKMASK	modes;
} ZklOwnLock;

/* Returns a list of ZklOwnLock, in which a relation can repeat. The locks of other backends cost nothing. */
extern List *zkl_own_locks(void);

#endif							/* ZKL_OWN_LOCKS_H */
