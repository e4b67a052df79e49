/*-------------------------------------------------------------------------
 *
 * probe.h
 *	  Find out whether the addresses in zklock.hosts belong to the other coordinator.
 *
 * A client that talks to the wrong kind of server sees only silence or a closed connection. A
 * probe sends a harmless request in the other protocol. It runs in a thread of its own, with all
 * signals blocked, and never calls PostgreSQL. A process has at most one probe at a time.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_PROBE_H
#define ZKL_PROBE_H

#include <sys/socket.h>

#include "common/hosts.h"

/*
 * A probe sets this socket option, which has no effect on TCP, before it connects.
 * zookeeper/sockets.c recognizes the client library's socket by its peer, and must not take the
 * probe's socket for it.
 */
#define ZKL_PROBE_SOCKET_MARK	SO_BROADCAST

typedef enum ZklProbeResult
{
	ZKL_PROBE_RUNNING,
	ZKL_PROBE_NOTHING,			/* no sign of the other coordinator */
	ZKL_PROBE_ZOOKEEPER,
	ZKL_PROBE_ETCD,
	ZKL_PROBE_TLS				/* a server with TLS in a ZooKeeper list */
} ZklProbeResult;

/* Start a probe of a checked list. Returns false if one is running or no thread can be started. */
extern bool zkl_probe_start(const char *hosts);

/* The result of the latest probe. With a finding, "*server" is the entry that answered. */
extern ZklProbeResult zkl_probe_result(ZklHostPort *server);

#endif							/* ZKL_PROBE_H */
