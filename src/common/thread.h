/*-------------------------------------------------------------------------
 *
 * thread.h
 *	  Starting a thread in a PostgreSQL process.
 *
 * PostgreSQL's signal handlers must run in the main thread. A new thread inherits the signal mask,
 * so all signals are blocked while it is created.
 *
 * Never includes postgres.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_THREAD_H
#define ZKL_THREAD_H

#include <pthread.h>
#include <signal.h>
#include <stddef.h>

/*
 * Run start(arg) in a thread that has all signals blocked. Returns false if there is no thread.
 * If "joinable" is NULL, the thread is detached. Otherwise the caller must join "*joinable".
 */
static inline bool
zkl_thread_start(void *(*start) (void *), void *arg, pthread_t *joinable)
{
	pthread_t	thread;
	sigset_t	all;
	sigset_t	old;
	bool		started;

	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &old);
	started = pthread_create(joinable != NULL ? joinable : &thread, NULL, start, arg) == 0;
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	if (started && joinable == NULL)
		pthread_detach(thread);
	return started;
}

#endif							/* ZKL_THREAD_H */
