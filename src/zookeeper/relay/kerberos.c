/*-------------------------------------------------------------------------
 *
 * kerberos.c
 *	  The SASL mechanism GSSAPI (RFC 4752), with MIT Kerberos.
 *
 * The client sends a ticket for zookeeper/HOST, and the server proves that it could read it. The
 * client sends an empty token, and the server its security layers. The client chooses none.
 *
 * Without zklock.credentials_file, the tickets are those of the default cache. With a keytab, they
 * are kept in this process's memory and serve its later connections.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include <gssapi/gssapi_ext.h>
#include <gssapi/gssapi_krb5.h>
#include <krb5.h>

#include "common/hosts.h"
#include "common/readfile.h"
#include "zookeeper/relay/mechanism.h"

#define TICKET_CACHE		"MEMORY:zklock"
#define EMPTY_KEYTAB		"MEMORY:zklock-empty"

/* Tickets with less time left could expire on their way to the server, s. */
#define LIFETIME_MIN		3

/* A KDC may lock an account after some failed logins, so a refused keytab waits this long. */
#define REFUSAL_PAUSE		ZKL_MS(15000)

#define NO_SECURITY_LAYER	1

typedef struct Kerberos
{
	char		host[ZKL_HOST_SIZE];
	gss_name_t	service;
	gss_cred_id_t credentials;
	gss_ctx_id_t context;
} Kerberos;

/* The result of a GSSAPI function. */
typedef struct Status
{
	OM_uint32	major;
	OM_uint32	minor;
} Status;

/* The keytab that the KDC refused last. It outlives a relay, which the worker replaces often. */
static pthread_mutex_t refusal_mutex = PTHREAD_MUTEX_INITIALIZER;
static struct
{
	ZklTime		until;
	uint64_t	keytab_hash;
	ZklFailure	failure;
}			refusal;

/* Returns whether the function succeeded. If not, the failure says that the worker could not do "what". */
static bool
succeeded(Status status, const char *what, ZklFailure *failure)
{
	gss_buffer_desc text = GSS_C_EMPTY_BUFFER;
	OM_uint32	ignored;
	OM_uint32	more = 0;
	char		reason[ZKL_FAILURE_SIZE] = "";

	if (!GSS_ERROR(status.major))
		return true;
	gss_display_status(&ignored, status.minor != 0 ? status.minor : status.major,
					   status.minor != 0 ? GSS_C_MECH_CODE : GSS_C_GSS_CODE, GSS_C_NO_OID, &more, &text);

	/* The KDC can supply a part of the text. */
	for (size_t i = 0; i < text.length && i < sizeof(reason) - 1; i++)
	{
		unsigned char c = ((const unsigned char *) text.value)[i];

		reason[i] = (char) (c == '\0' || (c >= ' ' && c <= '~') ? c : '?');
	}
	gss_release_buffer(&ignored, &text);
	return zkl_fail(failure, ZKL_TROUBLE_LOGIN, "Kerberos could not %s: %s", what, reason);
}

/* Has the KDC refused the request? Errors of the protocol have the first 128 codes. */
static bool
is_refusal(Status status)
{
	krb5_error_code code = (krb5_error_code) status.minor;

	return code == KRB5_PREAUTH_FAILED ||
		(code > KRB5KDC_ERR_NONE && code < KRB5KDC_ERR_NONE + 128 && code != KRB5KDC_ERR_SVC_UNAVAILABLE);
}

/* Drop the tickets that came from the keytab. The default cache is not this process's to change. */
static void
drop_tickets(void)
{
	krb5_context context;
	krb5_ccache cache;

	if (krb5_init_context(&context) != 0)
		return;
	if (krb5_cc_resolve(context, TICKET_CACHE, &cache) == 0)
		krb5_cc_destroy(context, cache);
	krb5_free_context(context);
}

/* Get the credentials from the cache, or else from the KDC with this keytab. */
static Status
acquire(Kerberos *kerberos, const char *keytab, OM_uint32 *seconds_left)
{
	gss_key_value_element_desc places[] = {{"client_keytab", keytab}, {"ccache", TICKET_CACHE}};
	gss_key_value_set_desc store = {2, places};
	Status		status;

	gss_release_cred(&status.minor, &kerberos->credentials);
	status.major = gss_acquire_cred_from(&status.minor, GSS_C_NO_NAME, GSS_C_INDEFINITE, gss_mech_set_krb5, GSS_C_INITIATE,
										 &store, &kerberos->credentials, NULL, seconds_left);
	return status;
}

/*
 * Use the cached tickets if they are valid. Given the real keytab, Kerberos would renew them after
 * half of their life, and a silent KDC would then cost the session.
 */
static bool
use_cached_tickets(Kerberos *kerberos)
{
	OM_uint32	seconds_left = 0;

	return !GSS_ERROR(acquire(kerberos, EMPTY_KEYTAB, &seconds_left).major) && seconds_left >= LIFETIME_MIN;
}

/* Was this keytab refused a moment ago? If so, "*failure" is that refusal. */
static bool
was_refused(uint64_t keytab_hash, ZklFailure *failure)
{
	bool		refused;

	pthread_mutex_lock(&refusal_mutex);
	refused = refusal.keytab_hash == keytab_hash && zkl_now() < refusal.until;
	if (refused)
		*failure = refusal.failure;
	pthread_mutex_unlock(&refusal_mutex);
	return refused;
}

static bool
log_in(Kerberos *kerberos, const char *path, ZklFailure *failure)
{
	uint64_t	hash;
	const char *wrong = zkl_keytab_check(path, &hash);
	char	   *keytab;
	OM_uint32	seconds_left;
	Status		status;

	if (wrong != NULL)
		return zkl_fail(failure, ZKL_TROUBLE_CREDENTIALS_FILE, "zklock.credentials_file %s", wrong);
	if (was_refused(hash, failure))
		return false;
	if (asprintf(&keytab, "FILE:%s", path) < 0)
		return zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "out of memory");
	drop_tickets();
	status = acquire(kerberos, keytab, &seconds_left);
	free(keytab);
	if (succeeded(status, "log in with the keytab in zklock.credentials_file", failure))
		return true;
	if (is_refusal(status))
	{
		pthread_mutex_lock(&refusal_mutex);
		refusal.until = zkl_now() + REFUSAL_PAUSE;
		refusal.keytab_hash = hash;
		refusal.failure = *failure;
		pthread_mutex_unlock(&refusal_mutex);
	}
	return false;
}

/* Move a buffer of GSSAPI into the token. */
static bool
take_token(ZklToken *token, gss_buffer_t buffer, ZklFailure *failure)
{
	OM_uint32	ignored;
	bool		fits = buffer->length <= ZKL_TOKEN_MAX;

	token->len = fits ? buffer->length : 0;
	if (token->len > 0)
		memcpy(token->bytes, buffer->value, token->len);
	gss_release_buffer(&ignored, buffer);
	return fits || zkl_fail(failure, ZKL_TROUBLE_LOGIN, "the Kerberos ticket is larger than %d bytes", ZKL_TOKEN_MAX);
}

/* Give the token to the security context, which writes the next one to "output". */
static Status
advance_context(Kerberos *kerberos, ZklToken *token, gss_buffer_t output)
{
	gss_buffer_desc input = {token->len, token->bytes};
	Status		status;

	status.major = gss_init_sec_context(&status.minor, kerberos->credentials, &kerberos->context, kerberos->service,
										gss_mech_krb5, GSS_C_MUTUAL_FLAG | GSS_C_SEQUENCE_FLAG | GSS_C_INTEG_FLAG,
										0, GSS_C_NO_CHANNEL_BINDINGS, &input, NULL, output, NULL, NULL);
	return status;
}

static bool
get_ticket(Kerberos *kerberos, ZklToken *token, ZklFailure *failure)
{
	char		text[ZKL_HOST_SIZE + 64];
	gss_buffer_desc name = {0, text};
	gss_buffer_desc output = GSS_C_EMPTY_BUFFER;
	Status		status;

	token->len = 0;
	name.length = snprintf(text, sizeof(text), "zookeeper@%s", kerberos->host);
	status.major = gss_import_name(&status.minor, &name, GSS_C_NT_HOSTBASED_SERVICE, &kerberos->service);
	if (!GSS_ERROR(status.major))
		status = advance_context(kerberos, token, &output);

	/*
	 * The KDC may have a new key, with which it cannot read its earlier
	 * ticket.
	 */
	if (GSS_ERROR(status.major) && is_refusal(status) && (krb5_error_code) status.minor != KRB5KDC_ERR_S_PRINCIPAL_UNKNOWN)
		drop_tickets();
	snprintf(text, sizeof(text), "get a ticket for zookeeper/%.60s", kerberos->host);
	return take_token(token, &output, failure) && succeeded(status, text, failure);
}

static bool
verify_server(Kerberos *kerberos, ZklToken *token, ZklFailure *failure)
{
	gss_buffer_desc output = GSS_C_EMPTY_BUFFER;
	Status		status;

	if (token->len == 0)
	{
		/* The server may have a new key. */
		drop_tickets();
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN,
						"the server refused the ticket for zookeeper/%.60s, or does not offer SASL with Kerberos; check zklock.sasl and the server's log",
						kerberos->host);
	}
	status = advance_context(kerberos, token, &output);
	if (!take_token(token, &output, failure))
		return false;
	/* A server with DIGEST-MD5 has sent its challenge. */
	if (GSS_ROUTINE_ERROR(status.major) == GSS_S_DEFECTIVE_TOKEN)
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN, "the server does not offer SASL with Kerberos; check zklock.sasl");
	return succeeded(status, "verify the server", failure) &&
		(status.major == GSS_S_COMPLETE || zkl_fail(failure, ZKL_TROUBLE_LOGIN, "Kerberos could not verify the server"));
}

static bool
choose_no_layer(Kerberos *kerberos, ZklToken *token, ZklFailure *failure)
{
	char		choice[] = {NO_SECURITY_LAYER, 0, 0, 0};
	gss_buffer_desc input = {token->len, token->bytes};
	gss_buffer_desc output = GSS_C_EMPTY_BUFFER;
	Status		status;

	status.major = gss_unwrap(&status.minor, kerberos->context, &input, &output, NULL, NULL);
	if (!take_token(token, &output, failure) || !succeeded(status, "read the server's security layers", failure))
		return false;
	if (token->len != sizeof(choice) || (token->bytes[0] & NO_SECURITY_LAYER) == 0)
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN, "the server requires a SASL security layer, which zklock does not support");

	input.length = sizeof(choice);
	input.value = choice;
	status.major = gss_wrap(&status.minor, kerberos->context, 0, GSS_C_QOP_DEFAULT, &input, NULL, &output);
	return take_token(token, &output, failure) && succeeded(status, "choose a security layer", failure);
}

static ZklSaslStep
kerberos_step(void *state, int round, ZklToken *token, ZklFailure *failure)
{
	if (round == 2)
		return ZKL_SASL_DONE;
	return (round == 0 ? verify_server : choose_no_layer) (state, token, failure) ? ZKL_SASL_CONTINUE : ZKL_SASL_FAILED;
}

static void
kerberos_end(void *state)
{
	Kerberos   *kerberos = state;
	OM_uint32	ignored;

	gss_delete_sec_context(&ignored, &kerberos->context, GSS_C_NO_BUFFER);
	gss_release_name(&ignored, &kerberos->service);
	gss_release_cred(&ignored, &kerberos->credentials);
	free(kerberos);
}

static void *
kerberos_start(const char *keytab, const char *host, ZklToken *token, ZklFailure *failure)
{
	Kerberos   *kerberos = calloc(1, sizeof(Kerberos));

	if (kerberos == NULL)
	{
		zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "out of memory");
		return NULL;
	}
	snprintf(kerberos->host, sizeof(kerberos->host), "%s", host);
	if ((keytab[0] == '\0' || use_cached_tickets(kerberos) || log_in(kerberos, keytab, failure)) &&
		get_ticket(kerberos, token, failure))
		return kerberos;
	kerberos_end(kerberos);
	return NULL;
}

const ZklMechanism zkl_gssapi = {.start = kerberos_start, .step = kerberos_step, .end = kerberos_end};
