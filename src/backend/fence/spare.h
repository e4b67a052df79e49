/*-------------------------------------------------------------------------
 *
 * spare.h
 *	  Shared memory for a target that need not preload the library.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_SPARE_H
#define ZKL_SPARE_H

/*
 * A piece of the server's spare shared memory, which begins as zeros. A server that does not preload zklock
 * can run two versions of the library at once, so another layout needs another name.
 */
typedef struct ZklSpareMemory
{
	const char *name;
	Size		size;
	bool		was_requested;
	void	   *address;
} ZklSpareMemory;

/*
 * Returns the address, or NULL if the spare memory is used up, as it is after an overflow of the lock table.
 * The caller must hold no LWLock.
 */
extern void *zkl_spare_memory(ZklSpareMemory *memory);

#endif							/* ZKL_SPARE_H */
