/*-------------------------------------------------------------------------
 *
 * trial.h
 *	  Run code that may fail in a subtransaction.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_TRIAL_H
#define ZKL_TRIAL_H

/* Calls "run" in a subtransaction, and in the caller's memory context. Returns its error, after a rollback, or NULL. */
extern ErrorData *zkl_subtransaction(void (*run) (void *), void *argument);

/*
 * Calls "run" in a subtransaction, which is always rolled back, and limits each of its waits for a lock.
 * Returns its error in the caller's memory context, or NULL. A cancel is thrown again.
 */
extern ErrorData *zkl_trial(void (*run) (void *), void *argument, int lock_timeout_ms);

/* Throws an error that was caught. With exit_on_error, it ends the session. */
extern void zkl_throw(ErrorData *error);

#endif							/* ZKL_TRIAL_H */
