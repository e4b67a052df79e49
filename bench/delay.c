/*-------------------------------------------------------------------------
 *
 * delay.c
 *	  A TCP relay on the loopback interface that lengthens the round trip.
 *
 *		delay PORT MICROSECONDS
 *
 * Prints the port that it listens on, and connects each client to PORT.
 * Requests pass at once, and responses after the delay.  The clients cannot
 * tell that from half the delay in each direction, and it needs one timer
 * instead of two.  Data in flight does not hold up later data, so pipelined
 * requests share a round trip, as on a network.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE				/* ppoll() */
#endif

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S	1000000000

/* Data from the server that is not due yet. */
typedef struct Chunk
{
	STAILQ_ENTRY(Chunk) link;
	int64_t		due;			/* nanoseconds on the monotonic clock */
	size_t		length;
	char		data[];
} Chunk;

static STAILQ_HEAD(, Chunk) in_flight = STAILQ_HEAD_INITIALIZER(in_flight);

[[noreturn]]
static void
fail(const char *what)
{
	perror(what);
	exit(1);
}

static int64_t
now(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (int64_t) t.tv_sec * NS_PER_S + t.tv_nsec;
}

/* Write all of the data, or exit if the connection is closed. */
static void
send_all(int fd, const char *data, size_t length)
{
	while (length > 0)
	{
		ssize_t		sent = send(fd, data, length, MSG_NOSIGNAL);

		if (sent < 0)
			exit(0);
		data += sent;
		length -= sent;
	}
}

static void
enqueue(const char *data, size_t length, int64_t due)
{
	Chunk	   *chunk = malloc(sizeof(Chunk) + length);

	if (chunk == NULL)
		fail("malloc");
	chunk->due = due;
	chunk->length = length;
	memcpy(chunk->data, data, length);
	STAILQ_INSERT_TAIL(&in_flight, chunk, link);
}

/* Send what is due. Returns the nanoseconds until the next chunk, or -1. */
static int64_t
deliver(int client)
{
	while (!STAILQ_EMPTY(&in_flight))
	{
		Chunk	   *chunk = STAILQ_FIRST(&in_flight);
		int64_t		left = chunk->due - now();

		if (left > 0)
			return left;
		send_all(client, chunk->data, chunk->length);
		STAILQ_REMOVE_HEAD(&in_flight, link);
		free(chunk);
	}
	return -1;
}

/* Relay until the client closes, or the server has and its data is delivered. */
static void
relay(int client, int server, int64_t delay)
{
	static char buffer[65536];
	struct pollfd fds[2] = {{client, POLLIN, 0}, {server, POLLIN, 0}};
	int			on = 1;

	for (int i = 0; i < 2; i++)
		if (setsockopt(fds[i].fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on)) != 0)
			fail("setsockopt");
	for (;;)
	{
		int64_t		left = deliver(client);
		struct timespec timeout = {left / NS_PER_S, left % NS_PER_S};
		ssize_t		length;

		if (left < 0 && fds[1].fd < 0)
			return;
		if (ppoll(fds, 2, left < 0 ? NULL : &timeout, NULL) < 0)
			fail("ppoll");
		if (fds[1].revents != 0)
		{
			length = read(server, buffer, sizeof(buffer));
			if (length > 0)
				enqueue(buffer, length, now() + delay);
			else
				fds[1].fd = -1;
		}
		if (fds[0].revents != 0)
		{
			length = read(client, buffer, sizeof(buffer));
			if (length <= 0)
				return;
			send_all(server, buffer, length);
		}
	}
}

int
main(int argc, char **argv)
{
	struct sockaddr_in address = {.sin_family = AF_INET};
	socklen_t	size = sizeof(address);
	int			listener;

	if (argc != 3)
	{
		(void) fputs("usage: delay PORT MICROSECONDS\n", stderr);
		return 2;
	}
	address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	listener = socket(AF_INET, SOCK_STREAM, 0);
	if (listener < 0 || bind(listener, (struct sockaddr *) &address, size) != 0 ||
		listen(listener, SOMAXCONN) != 0 ||
		getsockname(listener, (struct sockaddr *) &address, &size) != 0)
		fail("listen");
	if (printf("%d\n", ntohs(address.sin_port)) < 0 || fflush(stdout) != 0)
		fail("stdout");
	address.sin_port = htons((uint16_t) strtol(argv[1], NULL, 10));

	/* By default the kernel may fire a timer 50 microseconds late. */
	if (prctl(PR_SET_TIMERSLACK, 1UL) != 0 || signal(SIGCHLD, SIG_IGN) == SIG_ERR)
		fail("setup");
	for (;;)
	{
		int			client = accept(listener, NULL, NULL);
		pid_t		child = client < 0 ? -1 : fork();

		if (child < 0)
			fail("accept");
		if (child == 0)
		{
			int			server = socket(AF_INET, SOCK_STREAM, 0);

			close(listener);
			if (server < 0 || connect(server, (struct sockaddr *) &address, size) != 0)
				fail("connect");
			relay(client, server, (int64_t) strtol(argv[2], NULL, 10) * 1000);
			return 0;
		}
		close(client);
	}
}
