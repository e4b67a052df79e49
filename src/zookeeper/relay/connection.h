/*-------------------------------------------------------------------------
 *
 * connection.h
 *	  One connection of the client library, and the connection to a server that continues it.
 *
 * For a relay's thread. Only the wait for a ticket has a timeout of its own. Each wait ends when the
 * library closes its side, which ../connection.c makes it do after a quarter of the session timeout without
 * a response.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_CONNECTION_H
#define ZKL_RELAY_CONNECTION_H

#include "common/clock.h"
#include "common/hosts.h"
#include "tls/tls.h"
#include "zookeeper/relay/login.h"

#define ZKL_LABEL_SIZE	72

typedef struct ZklRelayServer
{
	char		address[ZKL_HOST_SIZE]; /* numeric */
	char		port[ZKL_PORT_SIZE];
	char		name[ZKL_HOST_SIZE];	/* for the certificate and the ticket */
	char		label[ZKL_LABEL_SIZE];	/* name and port, for messages */
} ZklRelayServer;

typedef struct ZklEndpoint
{
	int			fd;				/* -1 = none */
	ZklTls	   *tls;			/* NULL = plain */
} ZklEndpoint;

typedef struct ZklConnection
{
	/* Set by the relay, for all its connections */
	int			listener;
	const ZklTlsFiles *tls_files;	/* NULL = no TLS */
	const ZklMechanism *mechanism;	/* NULL = no SASL */
	const char *credentials_file;

	const ZklRelayServer *server;
	ZklEndpoint ends[2];		/* by ZklSide */
	bool		can_accept;		/* accept() has not failed */
	ZklFailure	failure;
	ZklToken	token;
} ZklConnection;

/* Transfers that do not block. Any thread may use them. */
extern ZklTlsResult zkl_endpoint_read(ZklEndpoint *end, char *bytes, size_t size, size_t *done);
extern ZklTlsResult zkl_endpoint_write(ZklEndpoint *end, const char *bytes, size_t len, size_t *done);

/* Take over an accepted socket of the library. zkl_connection_close() must follow. */
extern void zkl_connection_begin(ZklConnection *connection, int fd, const ZklRelayServer *server);

/*
 * Connect to the server, but not before "earliest", and perform TLS, the session handshake and SASL.
 * Returns whether that succeeded. If not, the failure says why, unless no fault is the cause.
 */
extern bool zkl_connection_open(ZklConnection *connection, ZklTime earliest);

/* Copy bytes in both directions until one side ends, and record that as the failure. */
extern void zkl_connection_forward(ZklConnection *connection);

extern void zkl_connection_close(ZklConnection *connection);

#endif							/* ZKL_RELAY_CONNECTION_H */
