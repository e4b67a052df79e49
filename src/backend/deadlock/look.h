/*-------------------------------------------------------------------------
 *
 * look.h
 *	  Who of this server cannot go on before somebody is granted a lock of zklock?
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_LOOK_H
#define ZKL_LOOK_H

#include "common/waits.h"

/*
 * Look now, and add what others must know to "waits", which is empty. False when a process was
 * in the lock manager just then, or there was no memory: nobody is waited for, so look again.
 */
extern bool zkl_look(ZklWaits *waits);

/*
 * Follows the waits of a process inside PostgreSQL, whether or not they lead to a lock of zklock. Stores
 * up to "max" of them, and returns their number, or 0 if the lock table stays busy. "next" is one of the
 * blockers, or 0 for a prepared transaction.
 */
extern int	zkl_look_local_waits(int pid, ZklWait *path, int max);

/* What the process waits for: "ShareLock on transaction 742". palloc'd. */
extern char *zkl_look_describe(const ZklWait *wait);

/*
 * Memory as waits.h wants it: NULL instead of an error, since it is asked for while others are
 * kept out of the lock manager. What was forgotten is freed by the second one.
 */
extern void *zkl_look_resize(void *old, size_t size);
extern void zkl_look_forget_all(void);

#endif							/* ZKL_LOOK_H */
