/*-------------------------------------------------------------------------
 *
 * tls.c
 *	  TLS over a connected socket that does not block.
 *
 * OpenSSL keeps a queue of errors for each thread, and other code in this process leaves
 * some there. SSL_get_error() looks at that queue; so it is emptied before each call.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "tls/tls.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "common/readfile.h"

/* A message shows only the end of a longer path, so that the cause still fits. */
#define PATH_SHOWN	80

struct ZklTls
{
	SSL_CTX    *context;
	SSL		   *ssl;
	ZklCoordinatorKind peer;
	bool		established;	/* the handshake has ended */
	ZklTlsFault fault;
	char		error[192];
};

static bool
is_given(const char *file)
{
	return file != NULL && file[0] != '\0';
}

/* The newest error of OpenSSL's queue, for people. */
static const char *
openssl_text(void)
{
	unsigned long code = ERR_peek_last_error();
	const char *reason = code != 0 ? ERR_reason_error_string(code) : NULL;

	return reason != NULL ? reason : "unknown error";
}

/* An encrypted key would ask at the terminal. */
static int
no_passphrase(char *buf, int size, int writing, void *data)
{
	(void) buf;
	(void) size;
	(void) writing;
	(void) data;
	return 0;
}

/*
 * Read a PEM file and pass it to "use", as a BIO and as text. "use" returns NULL, or what is
 * wrong with the file, as a predicate. The setting "name" is for the error.
 */
static bool
load(SSL_CTX *context, const char *name, const char *file, bool secret,
	 const char *(*use) (SSL_CTX *, BIO *, const char *), char *error, size_t size)
{
	const char *wrong;
	size_t		len;
	char	   *bytes = zkl_file_read(file, secret, &len, &wrong);
	size_t		skipped = strlen(file) > PATH_SHOWN ? strlen(file) - PATH_SHOWN : 0;

	if (bytes != NULL)
	{
		BIO		   *bio = BIO_new_mem_buf(bytes, (int) len);

		ERR_clear_error();
		if (bio == NULL)
			wrong = "could not be read: out of memory";
		else if ((wrong = use(context, bio, bytes)) != NULL && strstr(bytes, "-----BEGIN ") == NULL)
			wrong = len == 0 ? "is empty" :
				zkl_file_is_utf16(bytes, len) ? "is encoded in UTF-16; save it as ASCII" :
				"is not in PEM format; convert DER or PKCS#12 with openssl";
		BIO_free(bio);
		zkl_file_free(bytes, len);
	}
	if (wrong != NULL)
		snprintf(error, size, "%s \"%s%s\" %s", name, skipped > 0 ? "..." : "", file + skipped, wrong);
	return wrong == NULL;
}

/* A predicate for a file that OpenSSL has just refused; valid until the thread's next call. */
static const char *
refused_by_openssl(void)
{
	static _Thread_local char text[96];

	snprintf(text, sizeof(text), "is damaged or not usable: %s", openssl_text());
	return text;
}

static const char *
certificate_fault(const char *text)
{
	return strstr(text, "CERTIFICATE-----") == NULL ? "contains no certificate" : refused_by_openssl();
}

/* What a file of PEM has of certificates is handed to "take", which may keep it; false if it refuses one. */
static bool
each_certificate(BIO *bio, bool (*take) (SSL_CTX *, X509 *), SSL_CTX *context)
{
	X509	   *x509;
	bool		taken = true;

	while (taken && (x509 = PEM_read_bio_X509_AUX(bio, NULL, no_passphrase, NULL)) != NULL)
	{
		taken = take(context, x509);
		X509_free(x509);
	}
	return taken;
}

static bool
add_authority(SSL_CTX *context, X509 *x509)
{
	return X509_STORE_add_cert(SSL_CTX_get_cert_store(context), x509) == 1;
}

/* Each certificate of the file is trusted, also an intermediate CA without its root, as in etcdctl. */
static const char *
use_authorities(SSL_CTX *context, BIO *bio, const char *text)
{
	X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context), X509_V_FLAG_PARTIAL_CHAIN);
	if (each_certificate(bio, add_authority, context) &&
		sk_X509_OBJECT_num(X509_STORE_get0_objects(SSL_CTX_get_cert_store(context))) > 0)
		return NULL;
	return certificate_fault(text);
}

/* The first one is ours, by which the server is to know us; the others are its chain. */
static bool
add_certificate(SSL_CTX *context, X509 *x509)
{
	return SSL_CTX_get0_certificate(context) == NULL ?
		SSL_CTX_use_certificate(context, x509) == 1 : SSL_CTX_add1_chain_cert(context, x509) == 1;
}

static const char *
use_certificate(SSL_CTX *context, BIO *bio, const char *text)
{
	if (each_certificate(bio, add_certificate, context) && SSL_CTX_get0_certificate(context) != NULL)
		return NULL;
	return certificate_fault(text);
}

static const char *
use_key(SSL_CTX *context, BIO *bio, const char *text)
{
	EVP_PKEY   *key = PEM_read_bio_PrivateKey(bio, NULL, no_passphrase, NULL);
	const char *wrong = NULL;

	if (key == NULL && strstr(text, "ENCRYPTED") != NULL)
		wrong = "is encrypted; remove the passphrase with \"openssl pkey\"";
	else if (key == NULL && strstr(text, "PRIVATE KEY-----") == NULL)
		wrong = "contains no private key";
	else if (key != NULL && X509_check_private_key(SSL_CTX_get0_certificate(context), key) != 1)
		wrong = "does not match the first certificate in zklock.ssl_cert_file";
	else if (key == NULL || SSL_CTX_use_PrivateKey(context, key) != 1)
		wrong = refused_by_openssl();
	EVP_PKEY_free(key);
	return wrong;
}

static bool
load_files(SSL_CTX *context, const ZklTlsFiles *files, char *error, size_t size)
{
	if (is_given(files->cert) != is_given(files->key))
	{
		snprintf(error, size, "zklock.ssl_cert_file and zklock.ssl_key_file must be set together");
		return false;
	}
	if (is_given(files->ca) ?
		!load(context, "zklock.ssl_ca_file", files->ca, false, use_authorities, error, size) :
		SSL_CTX_set_default_verify_paths(context) != 1)
		return false;
	return !is_given(files->cert) ||
		(load(context, "zklock.ssl_cert_file", files->cert, false, use_certificate, error, size) &&
		 load(context, "zklock.ssl_key_file", files->key, true, use_key, error, size));
}

const char *
zkl_tls_init(void)
{
	(void) OPENSSL_init_ssl(0, NULL);
	return NULL;
}

bool
zkl_tls_check(const ZklTlsFiles *files, char *error, size_t size)
{
	SSL_CTX    *context = SSL_CTX_new(TLS_client_method());
	bool		usable;

	snprintf(error, size, "out of memory");
	usable = context != NULL && load_files(context, files, error, size);
	SSL_CTX_free(context);
	return usable;
}

/* Who must the peer be? SNI is for names only. */
static bool
expect_peer(SSL *ssl, const char *name)
{
	unsigned char address[sizeof(struct in6_addr)];

	SSL_set_verify(ssl, SSL_VERIFY_PEER, NULL);
	if (inet_pton(AF_INET, name, address) == 1 || inet_pton(AF_INET6, name, address) == 1)
		return X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), name) == 1;
	return SSL_set1_host(ssl, name) == 1 && SSL_set_tlsext_host_name(ssl, name) == 1;
}

static bool
prepare_protocol(SSL *ssl, ZklCoordinatorKind peer)
{
	static const unsigned char h2[] = {2, 'h', '2'};

	if (peer == ZKL_COORDINATOR_ETCD)
		return SSL_set_alpn_protos(ssl, h2, sizeof(h2)) == 0;

	/*
	 * The relay reads until it has to wait, so OpenSSL may read ahead. A
	 * write must never consume input, as it would in a renegotiation.
	 */
	SSL_set_read_ahead(ssl, 1);
	SSL_set_options(ssl, SSL_OP_NO_RENEGOTIATION);
	return true;
}

ZklTls *
zkl_tls_new(int fd, ZklCoordinatorKind peer, const char *name, const ZklTlsFiles *files, char *error, size_t size)
{
	ZklTls	   *tls = calloc(1, sizeof(*tls));

	snprintf(error, size, "out of memory");
	if (tls == NULL)
		return NULL;
	tls->peer = peer;
	tls->context = SSL_CTX_new(TLS_client_method());
	if (tls->context != NULL)
	{
		SSL_CTX_set_min_proto_version(tls->context, TLS1_2_VERSION);
		SSL_CTX_set_mode(tls->context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
		SSL_CTX_set_session_cache_mode(tls->context, SSL_SESS_CACHE_OFF);
		SSL_CTX_set_default_passwd_cb(tls->context, no_passphrase);
		if (!load_files(tls->context, files, error, size))
		{
			zkl_tls_free(tls);
			return NULL;
		}
		tls->ssl = SSL_new(tls->context);
	}
	if (tls->ssl == NULL || SSL_set_fd(tls->ssl, fd) != 1 ||
		!prepare_protocol(tls->ssl, peer) || !expect_peer(tls->ssl, name))
	{
		zkl_tls_free(tls);
		return NULL;
	}
	SSL_set_connect_state(tls->ssl);
	return tls;
}

void
zkl_tls_free(ZklTls *tls)
{
	if (tls == NULL)
		return;
	SSL_free(tls->ssl);
	SSL_CTX_free(tls->context);
	free(tls);
}

/* Is this the server's alert about the client's certificate? */
static bool
is_certificate_alert(int reason)
{
	return reason == SSL_R_SSLV3_ALERT_BAD_CERTIFICATE || reason == SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE ||
		reason == SSL_R_SSLV3_ALERT_CERTIFICATE_REVOKED || reason == SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED ||
		reason == SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN || reason == SSL_R_TLSV1_ALERT_UNKNOWN_CA ||
		reason == SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED;
}

/* Why did it break? */
static void
note_error(ZklTls *tls, int errno_then)
{
	long		verdict = SSL_get_verify_result(tls->ssl);
	unsigned long code = ERR_peek_last_error();
	int			reason = code != 0 ? ERR_GET_REASON(code) : 0;
	bool		closed = code == 0 || ERR_SYSTEM_ERROR(code) || reason == SSL_R_UNEXPECTED_EOF_WHILE_READING;
	const char *plain = tls->peer == ZKL_COORDINATOR_ETCD ? "etcd://" : "zookeeper://";

	/* A later call on a broken connection does not hide the cause. */
	if (closed && tls->error[0] != '\0')
		return;
	tls->fault = reason == SSL_R_CERTIFICATE_VERIFY_FAILED || is_certificate_alert(reason) ? ZKL_TLS_FAULT_CERTIFICATE :
		closed && tls->established ? ZKL_TLS_FAULT_CLOSED : ZKL_TLS_FAULT_OTHER;

	if (reason == SSL_R_CERTIFICATE_VERIFY_FAILED)
		snprintf(tls->error, sizeof(tls->error), "the server's certificate was not accepted: %s",
				 X509_verify_cert_error_string(verdict));
	else if (is_certificate_alert(reason))
		snprintf(tls->error, sizeof(tls->error), "TLS: %s; the server requires a client certificate that it trusts (zklock.ssl_cert_file)",
				 openssl_text());
	else if (reason == SSL_R_WRONG_VERSION_NUMBER)
		snprintf(tls->error, sizeof(tls->error), "a server without TLS answers there (%s)", plain);
	else if (closed && !tls->established)
		snprintf(tls->error, sizeof(tls->error), "the server closed the connection at the TLS handshake, as one without TLS does (%s)", plain);
	else if (!closed)
		snprintf(tls->error, sizeof(tls->error), "TLS: %s", openssl_text());
	else if (errno_then != 0)
		snprintf(tls->error, sizeof(tls->error), "%s", strerror(errno_then));
	else
		snprintf(tls->error, sizeof(tls->error), "the server closed the connection");
}

static ZklTlsResult
result_of(ZklTls *tls, int returned)
{
	int			errno_then = errno;

	switch (SSL_get_error(tls->ssl, returned))
	{
		case SSL_ERROR_NONE:
			return ZKL_TLS_OK;
		case SSL_ERROR_WANT_READ:
			return ZKL_TLS_WAIT_READ;
		case SSL_ERROR_WANT_WRITE:
			return ZKL_TLS_WAIT_WRITE;
		case SSL_ERROR_ZERO_RETURN:
			return ZKL_TLS_CLOSED;
		default:
			note_error(tls, errno_then);
			return ZKL_TLS_BROKEN;
	}
}

ZklTlsResult
zkl_tls_handshake(ZklTls *tls)
{
	ZklTlsResult result;
	const unsigned char *chosen;
	unsigned int len;

	ERR_clear_error();
	errno = 0;
	result = result_of(tls, SSL_do_handshake(tls->ssl));
	tls->established = result == ZKL_TLS_OK;
	if (result != ZKL_TLS_OK || tls->peer != ZKL_COORDINATOR_ETCD)
		return result;
	SSL_get0_alpn_selected(tls->ssl, &chosen, &len);
	if (len == 2 && memcmp(chosen, "h2", 2) == 0)
		return ZKL_TLS_OK;
	snprintf(tls->error, sizeof(tls->error), "a server with TLS that does not speak HTTP/2 answers there");
	return ZKL_TLS_BROKEN;
}

ZklTlsResult
zkl_tls_read(ZklTls *tls, void *bytes, size_t size, size_t *done)
{
	ERR_clear_error();
	errno = 0;
	return result_of(tls, SSL_read_ex(tls->ssl, bytes, size, done));
}

ZklTlsResult
zkl_tls_write(ZklTls *tls, const void *bytes, size_t len, size_t *done)
{
	ERR_clear_error();
	errno = 0;
	return result_of(tls, SSL_write_ex(tls->ssl, bytes, len, done));
}

const char *
zkl_tls_error(const ZklTls *tls)
{
	return tls->error;
}

ZklTlsFault
zkl_tls_fault(const ZklTls *tls)
{
	return tls->fault;
}
