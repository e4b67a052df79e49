/*-------------------------------------------------------------------------
 *
 * standby.h
 *	  Check that the synchronous standbys have the work of a tick.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_STANDBY_H
#define ZKL_STANDBY_H

#include "access/xlogdefs.h"

/* Starts to watch this backend's commits. Returns a position that precedes all later ones. */
extern XLogRecPtr zkl_standby_watch(void);

/*
 * Did a commit after that position stop waiting for the synchronous standbys, which still have not
 * confirmed it?
 */
[[nodiscard]]
extern bool zkl_standby_lacks_commit(XLogRecPtr since);

/*
 * Waits until the synchronous standbys have all commits of this server so far. Like the wait of a
 * commit, it depends on synchronous_commit and has no time limit, but a cancel raises an error.
 */
extern void zkl_standby_wait(void);

#endif							/* ZKL_STANDBY_H */
