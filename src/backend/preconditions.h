/*-------------------------------------------------------------------------
 *
 * preconditions.h
 *	  Check that this process may call a function of zklock.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_PRECONDITIONS_H
#define ZKL_PRECONDITIONS_H

/* An error unless the library was preloaded. */
extern void zkl_require_preload(void);

/* Raises ZK003 on a disabled server (shared/config_state.h). Call before a request to the worker. */
extern void zkl_require_valid_config(void);

/* An error in code that maintenance commands run as a table's owner. */
extern void zkl_refuse_restricted(void);

/* Both, and an error in processes that must not hold locks. */
extern void zkl_refuse_wrong_process(void);

/* An error where zklock.backend_level is off. */
extern void zkl_refuse_backend_level(void);

/* Raises an error during recovery if zklock.standby_locks is off, and in single-user mode. */
extern void zkl_refuse_standby(void);

#endif							/* ZKL_PRECONDITIONS_H */
