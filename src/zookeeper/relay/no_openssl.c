/*-------------------------------------------------------------------------
 *
 * no_openssl.c
 *	  Replaces tls/tls.c, tls/files.c and digest.c in a build without OpenSSL.
 *
 * No TLS connection can be created, so the functions that take one are never called.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdlib.h>
#include <string.h>

#include "tls/tls.h"
#include "zookeeper/relay/mechanism.h"

#define MISSING \
	" needs OpenSSL, and zklock was built without it: install libssl-dev, build zklock again and restart the server"

const ZklMechanism zkl_digest_md5 = {.missing = "zklock.sasl = 'digest-md5'" MISSING};

const char *
zkl_tls_init(void)
{
	return "zookeepers://" MISSING;
}

void
zkl_tls_check(const ZklTlsFiles *files, ZklTlsReport *report)
{
	(void) files;
	memset(report, 0, sizeof(*report));
	snprintf(report->error, sizeof(report->error), "%s", zkl_tls_init());
}

bool
zkl_tls_fell_back(void)
{
	return false;
}

ZklTls *
zkl_tls_new(int fd, ZklCoordinatorKind peer, const char *name, const ZklTlsFiles *files, char *error, size_t size)
{
	(void) fd;
	(void) peer;
	(void) name;
	(void) files;
	snprintf(error, size, "%s", zkl_tls_init());
	return NULL;
}

void
zkl_tls_free(ZklTls *tls)
{
	(void) tls;
}

ZklTlsResult
zkl_tls_handshake(ZklTls *tls)
{
	(void) tls;
	abort();
}

ZklTlsResult
zkl_tls_read(ZklTls *tls, void *bytes, size_t size, size_t *done)
{
	return zkl_tls_write(tls, bytes, size, done);
}

ZklTlsResult
zkl_tls_write(ZklTls *tls, const void *bytes, size_t len, size_t *done)
{
	(void) bytes;
	(void) len;
	*done = 0;
	return zkl_tls_handshake(tls);
}

const char *
zkl_tls_error(const ZklTls *tls)
{
	(void) tls;
	abort();
}

ZklTlsFault
zkl_tls_fault(const ZklTls *tls)
{
	(void) tls;
	abort();
}

const char *
zkl_tls_flaw(const ZklTls *tls)
{
	return zkl_tls_error(tls);
}
