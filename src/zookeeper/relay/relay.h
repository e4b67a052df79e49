/*-------------------------------------------------------------------------
 *
 * relay.h
 *	  TLS and SASL in front of ZooKeeper's client library.
 *
 * Debian builds the library without either. Its TLS also checks no host name, and cannot be
 * combined with its SASL. So the library connects to a loopback port of the worker instead, and a
 * thread continues each connection to the next server:
 *
 *	relay.c			the port, the thread, the choice of the server, and reports of failures
 *	addresses.c		the library's list of addresses, also without a relay
 *	connection.c	one connection: TCP, TLS, and forwarding
 *	login.c			the session handshake and the SASL exchange
 *	tickets.c		Kerberos tickets, which a second thread gets in advance
 *	digest.c, kerberos.c		the mechanisms
 *	no_openssl.c, no_kerberos.c	their replacements in a build without those libraries
 *
 * To the library and to the lease, the relay is a network with a delay. It opens one connection to a
 * server for each of the library's, never invents a reply, never repeats a request, and never
 * times out. When either side ends, it closes the other. The lease rule is therefore unchanged.
 *
 * The port gives the worker's identity to its client, so only sockets of this process are served.
 *
 * The thread has all signals blocked, and never calls PostgreSQL.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_H
#define ZKL_RELAY_H

#include "common/sasl.h"
#include "tls/tls.h"
#include "zookeeper/relay/connection.h"
#include "zookeeper/relay/failure.h"

typedef struct ZklRelay ZklRelay;

/* The settings' strings must live as long as the process, because a thread can outlive its relay. */
typedef struct ZklRelayTarget
{
	const char *servers;		/* as in ZklResolved.named; not empty */
	const ZklTlsFiles *tls_files;	/* NULL = no TLS */
	ZklSasl		sasl;
	const char *credentials_file;
	const char *krb_service_name;
} ZklRelayTarget;

/* Returns why this build cannot serve the target, or NULL. */
extern const char *zkl_relay_missing(const ZklRelayTarget *target);

/*
 * Start a relay for a target of which nothing is missing. "is_own" says whether an accepted
 * connection comes from this process. Returns NULL, with errno, on failure.
 *
 * From then on, exit() skips the handlers of libraries, and the exit code is 1.
 */
extern ZklRelay *zkl_relay_start(const ZklRelayTarget *target, bool (*is_own) (int fd));

/* Returns the list of hosts for the library, malloc'ed, or NULL. */
extern char *zkl_relay_hosts(const ZklRelay *relay, const char *chroot);

/* Write the address and port of the server of the latest connection. */
extern void zkl_relay_server(ZklRelay *relay, char *buf, size_t size);

/* Find a numeric address in a list like that of ZklRelayTarget. Returns false if it is not there. */
extern bool zkl_relay_find_server(const char *servers, const ZklHostPort *address, ZklRelayServer *server);

/* Get a failure that was not reported yet. Returns false if there is none. */
extern bool zkl_relay_next_failure(ZklRelay *relay, ZklFailure *failure);

/*
 * Stop and free the relay. This waits up to 200 ms for the library's last bytes to pass, and never
 * for the KDC.
 *
 * The library's handle must be closed first. Otherwise another user could take the port, receive
 * the session's password, and acknowledge heartbeats.
 */
extern void zkl_relay_stop(ZklRelay *relay);

#endif							/* ZKL_RELAY_H */
