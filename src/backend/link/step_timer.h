/*-------------------------------------------------------------------------
 *
 * step_timer.h
 *	  Limit the time of the steps on a link, and end the waits of libpq that ignore a cancel.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_LINK_STEP_TIMER_H
#define ZKL_LINK_STEP_TIMER_H

#define ZKL_STEP_SECONDS	60

/* No socket, or an unknown one. */
#define ZKL_SOCKET_NONE		(-1)

/* Starts the timer. The caller must stop it, also after an error. */
extern void zkl_step_timer_start(void);

/* Stops the timer. Returns true if it has canceled a step. */
extern bool zkl_step_timer_stop(void);

/* Begins a step that is canceled after ZKL_STEP_SECONDS. Each step has a transaction_timeout of its own. */
extern void zkl_step_begin(void);

/* Begins a step without any limit, not even transaction_timeout. The local transaction must lock no row. */
extern void zkl_step_begin_unlimited(void);

/*
 * Begins a short step whose error the caller ignores, while interrupts are held. It ignores a cancel, and ends after
 * that many seconds.
 */
extern void zkl_step_begin_optional(int seconds);

/* Processes interrupts, and raises an error if such a step has used up its time. */
extern void zkl_step_check(void);

/* Sleeps for that many microseconds, as such a step. */
extern void zkl_step_sleep(int64 microseconds);

/* The next call of libpq can block on this socket, or on none. A cancel then shuts the socket down. */
extern void zkl_step_blocks_on(int socket);

/* The same for a call that connects. Each host gets that many seconds, or with 0 any time. */
extern void zkl_step_begin_connecting(int seconds);

/* Follows that call, also after an error. Returns the new socket. Sets "expired" if the last host was too slow. */
extern int	zkl_step_end_connecting(bool *expired);

#endif							/* ZKL_LINK_STEP_TIMER_H */
