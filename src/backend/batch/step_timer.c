/*-------------------------------------------------------------------------
 *
 * step_timer.c
 *	  Limit the time of a batch's steps, and end the waits of libpq that ignore a cancel.
 *
 * dblink uses libpq in blocking mode. It cannot be interrupted while it sends a chunk to a server that
 * does not read, nor, before PostgreSQL 17, while it connects. A timer therefore shuts the socket down
 * when a cancel is pending, and the call returns.
 *
 * dblink does not reveal its socket. The backend has one thread, so it is the socket that appears
 * during dblink_connect().
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/fd.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "backend/batch/step_timer.h"
#include "backend/latch.h"
#include "common/clock.h"

#define PERIOD_MS			100

/* The kernel hands out the lowest free descriptor, and the backend keeps close to max_safe_fds. */
#define MAX_DESCRIPTORS		16384
#define DESCRIPTORS			Min(max_safe_fds + 128, MAX_DESCRIPTORS)

static bool has_timer = false;
static TimeoutId timer;

static volatile sig_atomic_t has_deadline = false;
static volatile ZklTime deadline;
static volatile sig_atomic_t expired = false;
static volatile sig_atomic_t blocking = ZKL_SOCKET_NONE;
static bool existed[MAX_DESCRIPTORS];

/* The libraries for names and logins keep Unix sockets too, so those must lead to PostgreSQL. */
static bool
may_lead_to_server(int descriptor)
{
	struct sockaddr_un address = {0};
	socklen_t	length = sizeof(address) - 1;

	if (getsockname(descriptor, (struct sockaddr *) &address, &length) < 0)
		return false;
	if (address.sun_family != AF_UNIX)
		return address.sun_family == AF_INET || address.sun_family == AF_INET6;
	length = sizeof(address) - 1;
	if (getpeername(descriptor, (struct sockaddr *) &address, &length) < 0)
		return false;

	/* The name of an abstract socket begins with a zero byte. */
	return strstr(address.sun_path + 1, ".s.PGSQL.") != NULL;
}

/* Safe in a signal handler. */
int
zkl_step_new_socket(void)
{
	for (int descriptor = 0; descriptor < DESCRIPTORS; descriptor++)
		if (!existed[descriptor] && may_lead_to_server(descriptor))
			return descriptor;
	return ZKL_SOCKET_NONE;
}

/* Runs in the handler of SIGALRM. */
static void
on_timer(void)
{
	if (has_deadline && zkl_now() >= deadline)
		expired = QueryCancelPending = InterruptPending = true;
	if (blocking != ZKL_SOCKET_NONE && (QueryCancelPending || ProcDiePending))
		(void) shutdown(blocking == ZKL_SOCKET_NEW ? zkl_step_new_socket() : blocking, SHUT_RDWR);
}

void
zkl_step_timer_start(void)
{
	if (!has_timer)
		timer = RegisterTimeout(USER_TIMEOUT, on_timer);
	has_timer = true;
	has_deadline = expired = false;
	blocking = ZKL_SOCKET_NONE;
	enable_timeout_every(timer, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), PERIOD_MS), PERIOD_MS);
}

bool
zkl_step_timer_stop(void)
{
	disable_timeout(timer, false);

	/* The timer repeats its cancel, in case a trigger catches it. */
	if (expired)
		QueryCancelPending = false;
	return expired;
}

void
zkl_step_begin_unlimited(void)
{
	has_deadline = false;
	CHECK_FOR_INTERRUPTS();
	expired = false;
}

void
zkl_step_begin(void)
{
	zkl_step_begin_unlimited();
	deadline = zkl_now() + ZKL_MS(ZKL_STEP_SECONDS * 1000);
	has_deadline = true;
}

void
zkl_step_sleep(int64 microseconds)
{
	static uint32 wait_event = 0;
	ZklTime		end = zkl_now() + microseconds;

	zkl_step_begin_unlimited();
	while (zkl_now() < end)
		zkl_sleep((end - zkl_now()) / 1000, &wait_event, "ZklockBatchDelay");
}

void
zkl_step_blocks_on(int socket)
{
	for (int descriptor = 0; socket == ZKL_SOCKET_NEW && descriptor < DESCRIPTORS; descriptor++)
		existed[descriptor] = may_lead_to_server(descriptor);
	pg_compiler_barrier();
	blocking = socket;
}
