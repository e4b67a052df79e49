/*-------------------------------------------------------------------------
 *
 * step_timer.h
 *	  Limit the time of a batch's steps, and end the waits of libpq that ignore a cancel.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_STEP_TIMER_H
#define ZKL_BATCH_STEP_TIMER_H

#define ZKL_STEP_SECONDS	60

/* For zkl_step_blocks_on(): no call blocks; the call creates its socket. */
#define ZKL_SOCKET_NONE		(-1)
#define ZKL_SOCKET_NEW		(-2)

/* Starts the timer. The caller must stop it, also after an error. */
extern void zkl_step_timer_start(void);

/* Stops the timer. Returns true if it has canceled a step. */
extern bool zkl_step_timer_stop(void);

/* Begins a step that is canceled after ZKL_STEP_SECONDS. */
extern void zkl_step_begin(void);

/* Begins a step without a limit. */
extern void zkl_step_begin_unlimited(void);

/* Sleeps for that many microseconds, as a step without a limit. */
extern void zkl_step_sleep(int64 microseconds);

/* The next call of libpq can block on this socket. A cancel then shuts the socket down. */
extern void zkl_step_blocks_on(int socket);

/* Returns the socket that was created since zkl_step_blocks_on(ZKL_SOCKET_NEW), or ZKL_SOCKET_NONE. */
extern int	zkl_step_new_socket(void);

#endif							/* ZKL_BATCH_STEP_TIMER_H */
