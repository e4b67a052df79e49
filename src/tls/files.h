/*-------------------------------------------------------------------------
 *
 * files.h
 *	  Loading the zklock.ssl_* files into a context of OpenSSL. For tls.c only.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_TLS_FILES_H
#define ZKL_TLS_FILES_H

#include <openssl/ssl.h>

#include "tls/tls.h"

/*
 * Returns a context with these files, which the caller frees, or NULL if the report has an error.
 * Without a CA file, the context trusts nobody yet.
 *
 * "needed_ca", unless NULL, has verified a server. A damaged CA file must still contain it.
 */
extern SSL_CTX *zkl_tls_load(const ZklTlsFiles *files, const X509 *needed_ca, ZklTlsReport *report);

/* Returns the reason of OpenSSL's latest error in this thread. */
extern const char *zkl_openssl_text(void);

/* Write that OpenSSL has just failed for a reason other than the files. */
extern void zkl_openssl_failed(char *error, size_t size);

#endif							/* ZKL_TLS_FILES_H */
