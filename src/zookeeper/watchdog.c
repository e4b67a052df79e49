/*-------------------------------------------------------------------------
 *
 * watchdog.c
 *	  The two watchdog threads of ZooKeeper's client library, and the ways to close its handle.
 *
 * One thread limits the time that closing a session can take. The other disconnects the library while
 * the worker's main thread is stuck, because the library would keep the session and its locks alive.
 * zkl_client_drop() disconnects it in the same way, to close a handle but keep the session.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "common/thread.h"
#include "zookeeper/client_internal.h"

/*
 * The client that the main thread has now. The library's thread keeps the ZooKeeper session alive by
 * itself, so a thread of ours looks whether the main one still turns, see watch_over_main().
 */
static pthread_mutex_t watched_mutex = PTHREAD_MUTEX_INITIALIZER;	/* protects the next */
static ZklClient *watched;		/* NULL = none */
static uint64_t turns;			/* of the main loop */
static bool silent;				/* between silence() and speak_again() */
static struct rlimit limit_before;	/* then */

/* A thread that cuts the connection unless it is told within a second that
 * this is not needed any more. */
typedef struct CloseWatchdog
{
	ZklClient  *client;
	pthread_mutex_t mutex;
	pthread_cond_t cond;
	bool		closed;
} CloseWatchdog;

static void *
watchdog_main(void *arg)
{
	CloseWatchdog *watchdog = arg;
	struct timespec limit;

	clock_gettime(CLOCK_MONOTONIC, &limit);
	limit.tv_sec += 1;
	pthread_mutex_lock(&watchdog->mutex);
	while (!watchdog->closed &&
		   pthread_cond_timedwait(&watchdog->cond, &watchdog->mutex, &limit) == 0)
		;
	if (!watchdog->closed)
		zkl_client_kick(watchdog->client);
	pthread_mutex_unlock(&watchdog->mutex);
	return NULL;
}

void
zkl_client_close(ZklClient *client)
{
	CloseWatchdog watchdog = {.client = client, .mutex = PTHREAD_MUTEX_INITIALIZER};
	pthread_condattr_t attr;
	pthread_t	thread;
	bool		have_thread;

	pthread_mutex_lock(&watched_mutex);
	if (watched == client)
		watched = NULL;
	pthread_mutex_unlock(&watched_mutex);

	pthread_condattr_init(&attr);
	pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	pthread_cond_init(&watchdog.cond, &attr);
	pthread_condattr_destroy(&attr);
	have_thread = zkl_thread_start(watchdog_main, &watchdog, &thread);

	/* without it there is no bound, so the session is left to expire */
	if (!have_thread)
		zkl_client_kick(client);
	zk_close_handle(client);

	if (have_thread)
	{
		pthread_mutex_lock(&watchdog.mutex);
		watchdog.closed = true;
		pthread_cond_signal(&watchdog.cond);
		pthread_mutex_unlock(&watchdog.mutex);
		pthread_join(thread, NULL);
	}
	pthread_cond_destroy(&watchdog.cond);

	/* its threads are gone: what it did not answer, it never will */
	zk_free_client(client);
}

static void *
close_main(void *arg)
{
	zkl_client_close(arg);
	return NULL;
}

void
zkl_client_close_later(ZklClient *client)
{
	/* what it is connected by must not be taken for the next client's */
	zk_disown_sockets();
	if (!zkl_thread_start(close_main, client, NULL))
		zkl_client_close(client);
}

/*
 * Cut the connection, and keep the library from another one: as long as this process may not open
 * descriptors, its thread cannot get any. What it says of that in the log would be taken for
 * trouble. Returns whether it has none. Call it with watched_mutex, and then speak_again().
 */
#define CUT_TRIES	500

static bool
silence(ZklClient *client)
{
	struct rlimit none;
	int			highest = zk_highest_descriptor() + 64;
	bool		cut = false;

	if (!silent)
	{
		if (getrlimit(RLIMIT_NOFILE, &limit_before) != 0)
			return false;
		none = limit_before;
		none.rlim_cur = 3;		/* those are open; and poll() refuses more
								 * than the limit */
		if (setrlimit(RLIMIT_NOFILE, &none) != 0)
			return false;
		zk_mute_log(true);
		silent = true;
	}
	for (int i = 0; i < CUT_TRIES && !cut; i++)
	{
		bool		any = false;

		for (int fd = 0; fd <= highest; fd++)
			if (zk_is_of_client(client, fd, NULL))
			{
				shutdown(fd, SHUT_RDWR);
				any = true;
			}
		cut = !any && !zkl_client_is_connected(client);
		if (!cut)
			usleep(1000);
	}
	return cut;
}

static void
speak_again(void)
{
	if (!silent)
		return;
	setrlimit(RLIMIT_NOFILE, &limit_before);
	zk_mute_log(false);
	silent = false;
}

/*
 * A main thread that is stuck sends no heartbeats and gives no lock back: it may write to a log
 * that nobody reads any more. After T the lease is over, and the session has to be, too. These are
 * periods, and not a time, for a machine that was asleep, or a process that was stopped.
 */
#define PERIODS_STUCK	4

static void *
watch_over_main(void *arg)
{
	uint64_t	seen = 0;
	int			stuck = 0;
	useconds_t	period = 1000000;

	for (;;)
	{
		usleep(period);
		pthread_mutex_lock(&watched_mutex);
		stuck = watched != NULL && turns == seen ? stuck + 1 : 0;
		seen = turns;
		if (watched != NULL)
			period = (useconds_t) zkl_client_timeout(watched) * 1000 / PERIODS_STUCK;
		if (stuck >= PERIODS_STUCK)
			(void) silence(watched);
		pthread_mutex_unlock(&watched_mutex);
	}
	return arg;
}

/* This is the client from now on. Without the thread there is none that looks. */
void
zk_watch_client(ZklClient *client)
{
	static bool begun = false;

	pthread_mutex_lock(&watched_mutex);
	watched = client;
	turns++;
	pthread_mutex_unlock(&watched_mutex);
	if (!begun)
		begun = zkl_thread_start(watch_over_main, NULL, NULL);
}

bool
zkl_client_turn(void)
{
	bool		was_silent;

	pthread_mutex_lock(&watched_mutex);
	turns++;
	was_silent = silent;
	speak_again();
	pthread_mutex_unlock(&watched_mutex);
	return was_silent;
}

/* The library sends its goodbye when it is connected at that moment, so it must not be. */
bool
zkl_client_drop(ZklClient *client)
{
	bool		cut;

	pthread_mutex_lock(&watched_mutex);
	cut = silence(client);
	if (cut)
	{
		watched = NULL;
		zk_close_handle(client);
	}
	speak_again();
	pthread_mutex_unlock(&watched_mutex);
	if (!cut)
		return false;

	/* its threads are gone: what was not answered goes to the caller as lost */
	zk_fail_waiting(client);
	return true;
}
