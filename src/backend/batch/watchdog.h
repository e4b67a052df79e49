/*-------------------------------------------------------------------------
 *
 * watchdog.h
 *	  Limit the time of a batch's steps, and end the waits of libpq that ignore a cancel.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_WATCHDOG_H
#define ZKL_BATCH_WATCHDOG_H

#define ZKL_STEP_SECONDS	60

/* For zkl_watchdog_block(): no call blocks; the call creates its socket. */
#define ZKL_SOCKET_NONE		(-1)
#define ZKL_SOCKET_NEW		(-2)

/* Starts the timer. The caller must stop it, also after an error. */
extern void zkl_watchdog_start(void);

/* Stops the timer. Returns true if it has canceled a step. */
extern bool zkl_watchdog_stop(void);

/* Begins a step. With "limited", the step is canceled after ZKL_STEP_SECONDS. */
extern void zkl_watchdog_step(bool limited);

/* The next call of libpq can block on this socket. A cancel then shuts the socket down. */
extern void zkl_watchdog_block(int socket);

/* Returns the socket that was created since zkl_watchdog_block(ZKL_SOCKET_NEW), or ZKL_SOCKET_NONE. */
extern int	zkl_watchdog_new_socket(void);

#endif							/* ZKL_BATCH_WATCHDOG_H */
