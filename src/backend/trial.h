/*-------------------------------------------------------------------------
 *
 * trial.h
 *	  Run code that may fail, and undo all that it has done.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_TRIAL_H
#define ZKL_TRIAL_H

/*
 * Calls "run" in a subtransaction, which is always rolled back, and limits each of its waits for a lock.
 * Returns its error in the caller's memory context, or NULL. A cancel is thrown again.
 */
extern ErrorData *zkl_trial(void (*run) (void *), void *argument, int lock_timeout_ms);

#endif							/* ZKL_TRIAL_H */
