/*-------------------------------------------------------------------------
 *
 * step_timer.c
 *	  Limit the time of the steps on a link, and end the waits of libpq that ignore a cancel.
 *
 * dblink uses libpq in blocking mode. It cannot be interrupted while it sends a chunk to a server that
 * does not read, nor, in older versions, while it connects. A timer therefore shuts the socket down when
 * a cancel is pending, and the call returns. Newer versions ignore connect_timeout. The timer then shuts
 * the socket down after that time, and libpq tries the next host if this one has not answered at all.
 *
 * dblink does not reveal its socket. The backend has one thread, so it is the socket that appears
 * during dblink_connect().
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>

#include "miscadmin.h"
#include "port/atomics.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "backend/latch.h"
#include "backend/link/step_timer.h"
#include "common/clock.h"
#include "common/compat.h"

#define PERIOD_MS			100

/* For "blocking": the call creates its socket. */
#define SOCKET_NEW			(-2)

/* The kernel hands out the lowest free descriptor. Connecting opens fewer than this many before its socket. */
#define FREE_DESCRIPTORS	128

static bool has_timer = false;
static TimeoutId timer;

static volatile sig_atomic_t has_deadline = false;
static volatile sig_atomic_t is_optional = false;
static volatile ZklTime deadline;
static volatile sig_atomic_t step_has_expired = false;
static volatile sig_atomic_t blocking = ZKL_SOCKET_NONE;

/* The state of a call that connects. While it runs, only the timer changes this. */
static struct
{
	int			ndescriptors;	/* among which the socket will be */
	bool	   *existed;		/* for each: it was a socket before */
	ZklTime		timeout;		/* for each host; 0 for none */
	ino_t		host;			/* identifies the socket of the current host */
	ZklTime		host_deadline;
	bool		has_expired;
}			connecting;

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

/* Returns the socket of the call that connects, or ZKL_SOCKET_NONE. Safe in a signal handler. */
static int
new_socket(void)
{
	for (int descriptor = 0; descriptor < connecting.ndescriptors; descriptor++)
		if (!connecting.existed[descriptor] && may_lead_to_server(descriptor))
			return descriptor;
	return ZKL_SOCKET_NONE;
}

/* Ends a call that connects. A blocking connect() would begin again after the signal, unless it must not block. */
static void
abandon(int socket)
{
	(void) fcntl(socket, F_SETFL, O_NONBLOCK);
	(void) shutdown(socket, SHUT_RDWR);
}

/* Ends the attempt on a host that has used up its time. Each host has a new socket. */
static void
limit_host(void)
{
	int			socket = new_socket();
	struct stat status;

	if (fstat(socket, &status) < 0)
		return;
	if (status.st_ino != connecting.host)
	{
		connecting.host = status.st_ino;
		connecting.host_deadline = zkl_now() + connecting.timeout;
		connecting.has_expired = false;
	}
	else if (zkl_now() >= connecting.host_deadline)
	{
		connecting.has_expired = true;
		abandon(socket);
	}
}

/* Runs in the handler of SIGALRM. */
static void
on_timer(void)
{
	int			saved_errno = errno;
	bool		is_late = has_deadline && zkl_now() >= deadline;
	bool		must_end;

	if (is_late && !is_optional)
		step_has_expired = QueryCancelPending = InterruptPending = true;
	must_end = ProcDiePending || (is_optional ? is_late : QueryCancelPending);
	if (blocking == SOCKET_NEW && must_end)
		abandon(new_socket());
	else if (blocking != ZKL_SOCKET_NONE && must_end)
		(void) shutdown(blocking, SHUT_RDWR);
	else if (blocking == SOCKET_NEW && connecting.timeout > 0)
		limit_host();
	errno = saved_errno;
}

void
zkl_step_timer_start(void)
{
	if (!has_timer)
		timer = RegisterTimeout(USER_TIMEOUT, on_timer);
	has_timer = true;
	has_deadline = step_has_expired = is_optional = false;
	blocking = ZKL_SOCKET_NONE;
	enable_timeout_every(timer, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), PERIOD_MS), PERIOD_MS);
}

bool
zkl_step_timer_stop(void)
{
	disable_timeout(timer, false);
	ZKL_RESTART_TRANSACTION_TIMEOUT();

	/* The timer repeats its cancel, in case a trigger catches it. */
	if (step_has_expired)
		QueryCancelPending = false;
	return step_has_expired;
}

/* Ends the time limit of the previous step. */
static void
end_step(void)
{
	has_deadline = false;
	CHECK_FOR_INTERRUPTS();
	step_has_expired = false;
}

/* Between two other databases, one local transaction lasts for the whole call. It holds nothing. */
void
zkl_step_begin(void)
{
	end_step();
	ZKL_RESTART_TRANSACTION_TIMEOUT();
	deadline = zkl_now() + ZKL_MS(ZKL_STEP_SECONDS * 1000);
	has_deadline = true;
}

void
zkl_step_begin_unlimited(void)
{
	end_step();
	ZKL_STOP_TRANSACTION_TIMEOUT();
}

void
zkl_step_begin_optional(int seconds)
{
	is_optional = true;
	deadline = zkl_now() + ZKL_MS(seconds * 1000);
	has_deadline = true;
}

void
zkl_step_check(void)
{
	CHECK_FOR_INTERRUPTS();
	if (is_optional && zkl_now() >= deadline)
		ereport(ERROR,
				(errcode(ERRCODE_CONNECTION_FAILURE),
				 errmsg("the other server has not answered in time")));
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
	blocking = socket;
}

/* Returns a number of descriptors that includes FREE_DESCRIPTORS free ones. With io_uring, thousands are open. */
static int
count_descriptors(void)
{
	int			count = 0;

	for (int nfree = 0; nfree < FREE_DESCRIPTORS; count++)
		if (fcntl(count, F_GETFD) < 0)
			nfree++;
	return count;
}

void
zkl_step_begin_connecting(int seconds)
{
	int			count = count_descriptors();

	memset(&connecting, 0, sizeof(connecting));
	connecting.existed = palloc(count * sizeof(bool));
	connecting.ndescriptors = count;
	for (int descriptor = 0; descriptor < count; descriptor++)
		connecting.existed[descriptor] = may_lead_to_server(descriptor);
	connecting.timeout = ZKL_MS((int64) seconds * 1000);
	pg_compiler_barrier();
	blocking = SOCKET_NEW;
}

int
zkl_step_end_connecting(bool *expired)
{
	blocking = ZKL_SOCKET_NONE;
	pg_compiler_barrier();
	*expired = connecting.has_expired;
	return new_socket();
}
