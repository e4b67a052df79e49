/*-------------------------------------------------------------------------
 *
 * probe.c
 *	  Find out whether the addresses in zklock.hosts belong to the other coordinator.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "common/probe.h"

#include <netdb.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

#include "common/thread.h"

/* A probe tries this many entries, and this many addresses of each. */
#define ENTRIES_MAX		5
#define ADDRESSES_MAX	3

/* It reads a reply in at most this many pieces, and waits this long for each. */
#define READS_MAX		4
#define TIMEOUT_SECONDS	1
#define REPLY_SIZE		1024

/* The thread owns the other fields while "result" is ZKL_PROBE_RUNNING. */
static struct
{
	_Atomic ZklProbeResult result;
	ZklCoordinatorKind configured;
	int			nentries;
	ZklHostPort entries[ENTRIES_MAX];
	int			answered;		/* index of the entry with the finding */
}			probe = {.result = ZKL_PROBE_NOTHING};

/* Send a request over a new connection. "reply" gets what arrives, with a terminator. */
static void
exchange(const struct addrinfo *address, const char *request, size_t len, char reply[REPLY_SIZE])
{
	struct timeval timeout = {.tv_sec = TIMEOUT_SECONDS};
	int			on = 1;
	int			fd = socket(address->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	size_t		have = 0;

	memset(reply, 0, REPLY_SIZE);
	if (fd < 0)
		return;
	/* The send timeout also bounds connect(). */
	if (setsockopt(fd, SOL_SOCKET, ZKL_PROBE_SOCKET_MARK, &on, sizeof(on)) == 0 &&
		setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout)) == 0 &&
		setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout)) == 0 &&
		connect(fd, address->ai_addr, address->ai_addrlen) == 0 &&
		send(fd, request, len, MSG_NOSIGNAL) == (ssize_t) len)
	{
		for (int i = 0; i < READS_MAX && have < REPLY_SIZE - 1; i++)
		{
			ssize_t		n = recv(fd, reply + have, REPLY_SIZE - 1 - have, 0);

			if (n <= 0)
				break;
			have += (size_t) n;
		}
	}
	close(fd);
}

static ZklProbeResult
probe_address(const struct addrinfo *address)
{
	static const char srvr[] = "srvr\n";
	static const char version[] = "GET /version HTTP/1.0\r\n\r\n";

	/* A TLS server answers an empty ClientHello with an alert. */
	static const char hello[] = {0x16, 0x03, 0x01, 0x00, 0x04, 0x01, 0x00, 0x00, 0x00};
	char		reply[REPLY_SIZE];

	if (probe.configured == ZKL_COORDINATOR_ETCD)
	{
		/* with a quorum, without one, and where the command is not allowed */
		exchange(address, srvr, strlen(srvr), reply);
		return strstr(reply, "Zookeeper version") != NULL || strstr(reply, "ZooKeeper instance") != NULL ||
			strstr(reply, "srvr is not executed") != NULL ? ZKL_PROBE_ZOOKEEPER : ZKL_PROBE_NOTHING;
	}
	exchange(address, version, strlen(version), reply);
	if (strstr(reply, "\"etcdserver\"") != NULL)
		return ZKL_PROBE_ETCD;
	exchange(address, hello, sizeof(hello), reply);
	return reply[0] == 0x15 && reply[1] == 0x03 ? ZKL_PROBE_TLS : ZKL_PROBE_NOTHING;
}

static void *
probe_main(void *arg)
{
	ZklProbeResult result = ZKL_PROBE_NOTHING;

	for (int i = 0; i < probe.nentries && result == ZKL_PROBE_NOTHING; i++)
	{
		struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
		struct addrinfo *list = NULL;
		int			tried = 0;

		if (getaddrinfo(probe.entries[i].host, probe.entries[i].port, &hints, &list) != 0)
			continue;
		for (const struct addrinfo *address = list;
			 address != NULL && tried++ < ADDRESSES_MAX && result == ZKL_PROBE_NOTHING;
			 address = address->ai_next)
			result = probe_address(address);
		freeaddrinfo(list);
		probe.answered = i;
	}
	probe.result = result;
	return arg;
}

bool
zkl_probe_start(const char *hosts)
{
	int			n = zkl_hosts_members(hosts);

	if (probe.result == ZKL_PROBE_RUNNING)
		return false;
	probe.configured = zkl_hosts_kind(hosts);
	probe.nentries = n < ENTRIES_MAX ? n : ENTRIES_MAX;
	for (int i = 0; i < probe.nentries; i++)
		zkl_hosts_member(hosts, i, &probe.entries[i]);
	probe.result = ZKL_PROBE_RUNNING;

	if (zkl_thread_start(probe_main, NULL, NULL))
		return true;
	probe.result = ZKL_PROBE_NOTHING;
	return false;
}

ZklProbeResult
zkl_probe_result(ZklHostPort *server)
{
	ZklProbeResult result = probe.result;

	if (result != ZKL_PROBE_RUNNING)
		*server = probe.entries[probe.answered];
	return result;
}
