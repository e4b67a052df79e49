/*-------------------------------------------------------------------------
 *
 * tls.h
 *	  TLS over a connected socket that does not block.
 *
 * Certificates are read at each connect, so that files which were replaced are taken.
 * The server's certificate is always verified: against a CA file, or the system's, and
 * for the name or address that zklock.hosts has.
 *
 * The process must ignore SIGPIPE, as PostgreSQL's do.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_TLS_H
#define ZKL_ETCD_TLS_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

typedef struct ZklEtcdTls ZklEtcdTls;

/* Names of files, "" or NULL = none. */
typedef struct ZklEtcdTlsFiles
{
	const char *ca;
	const char *cert;			/* with its chain; for the server to know us
								 * by */
	const char *key;
} ZklEtcdTlsFiles;

/* How it went. */
typedef enum ZklEtcdTlsResult
{
	ZKL_ETCD_TLS_OK,
	ZKL_ETCD_TLS_WAIT_READ,		/* again when the socket is readable */
	ZKL_ETCD_TLS_WAIT_WRITE,
	ZKL_ETCD_TLS_CLOSED,		/* by the peer, in order */
	ZKL_ETCD_TLS_BROKEN			/* zkl_etcd_tls_error() says why */
} ZklEtcdTlsResult;

/*
 * Begin on this socket, to the server of this name (or address, without brackets).
 * Returns NULL, with what is wrong in "error", when a file cannot be used.
 */
extern ZklEtcdTls *zkl_etcd_tls_new(int fd, const char *name, const ZklEtcdTlsFiles *files,
									char *error, size_t size);
extern void zkl_etcd_tls_free(ZklEtcdTls *tls);

/* Could a connection use these files now? Returns false, with what is wrong in "error". */
extern bool zkl_etcd_tls_check(const ZklEtcdTlsFiles *files, char *error, size_t size);

/* The handshake; OK when it is over, and the peer speaks HTTP/2. */
extern ZklEtcdTlsResult zkl_etcd_tls_handshake(ZklEtcdTls *tls);

/* "*done" bytes were read or written when it says OK. A write that has to wait must be
 * repeated with the same bytes, or more. */
extern ZklEtcdTlsResult zkl_etcd_tls_read(ZklEtcdTls *tls, void *bytes, size_t size, size_t *done);
extern ZklEtcdTlsResult zkl_etcd_tls_write(ZklEtcdTls *tls, const void *bytes, size_t len,
										   size_t *done);

/* For people, lower-case without a period. */
extern const char *zkl_etcd_tls_error(const ZklEtcdTls *tls);

#endif							/* ZKL_ETCD_TLS_H */
