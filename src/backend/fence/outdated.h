/*-------------------------------------------------------------------------
 *
 * outdated.h
 *	  Remember the marks whose own token has become stale.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_OUTDATED_H
#define ZKL_OUTDATED_H

/* The argument is ZklMark.fingerprint. The caller has locked the resource, and holds no LWLock. */
extern void zkl_outdated_add(uint64 fingerprint);
extern bool zkl_outdated_contains(uint64 fingerprint);

#endif							/* ZKL_OUTDATED_H */
