/*-------------------------------------------------------------------------
 *
 * kerberos.c
 *	  The SASL mechanism GSSAPI (RFC 4752), with MIT Kerberos.
 *
 * The client sends a ticket for the server's principal, and the server proves that it could read it.
 * The client sends an empty token, and the server its security layers. The client chooses none.
 *
 * Without zklock.credentials_file, the tickets are those of the default cache. With a keytab, each host
 * has two caches in this process's memory: one serves connections while a login fills the other.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include <gssapi/gssapi_ext.h>
#include <gssapi/gssapi_krb5.h>
#include <krb5.h>

#include "common/readfile.h"
#include "zookeeper/relay/tickets.h"

#define FIRST_CACHE			"MEMORY:zklock-1-"
#define SECOND_CACHE		"MEMORY:zklock-2-"
#define EMPTY_KEYTAB		"MEMORY:zklock-empty"

/* A KDC may lock an account after some failed logins, so a refused keytab waits this long. */
#define REFUSAL_PAUSE		ZKL_MS(15000)

#define NO_SECURITY_LAYER	1

#define PRINCIPAL_SHOWN		100

typedef struct Kerberos
{
	ZklTicket	ticket;
	gss_name_t	service;
	gss_cred_id_t credentials;
	gss_ctx_id_t context;
} Kerberos;

/* The ways to name a server. */
typedef enum Way
{
	WAY_PREVIOUS,				/* as in its latest ticket */
	WAY_LITERAL,				/* as in zklock.hosts */
	WAY_CANONICAL				/* after the lookups that krb5.conf asks for */
} Way;

/* The result of a GSSAPI function. */
typedef struct Status
{
	OM_uint32	major;
	OM_uint32	minor;
} Status;

/* The keytab that the KDC refused last. Only obtain() uses it. */
static struct
{
	ZklTime		until;
	uint64_t	keytab_hash;
	ZklFailure	failure;
}			refusal;

/* Record that the worker could not do "what". Always returns false. */
static bool
could_not(const char *what, const char *why, size_t len, ZklFailure *failure)
{
	char		reason[ZKL_FAILURE_SIZE] = "";

	/* The KDC can supply a part of the text. */
	for (size_t i = 0; i < len && i < sizeof(reason) - 1; i++)
		reason[i] = (char) (why[i] == '\0' || (why[i] >= ' ' && why[i] <= '~') ? why[i] : '?');
	return zkl_fail(failure, ZKL_TROUBLE_LOGIN, "Kerberos could not %s: %s", what, reason);
}

/* Returns whether the function succeeded. If not, the failure says that the worker could not do "what". */
static bool
succeeded(Status status, const char *what, ZklFailure *failure)
{
	gss_buffer_desc text = GSS_C_EMPTY_BUFFER;
	OM_uint32	ignored;
	OM_uint32	more = 0;

	if (!GSS_ERROR(status.major))
		return true;
	gss_display_status(&ignored, status.minor != 0 ? status.minor : status.major,
					   status.minor != 0 ? GSS_C_MECH_CODE : GSS_C_GSS_CODE, GSS_C_NO_OID, &more, &text);
	could_not(what, text.value, text.length, failure);
	gss_release_buffer(&ignored, &text);
	return false;
}

/* Likewise for a function of libkrb5. The context can be NULL. */
static bool
code_is_ok(krb5_context context, krb5_error_code code, const char *what, ZklFailure *failure)
{
	const char *text;

	if (code == 0)
		return true;
	text = krb5_get_error_message(context, code);
	could_not(what, text, strlen(text), failure);
	krb5_free_error_message(context, text);
	return false;
}

/* Returns how much of a principal a message shows. The realm is empty if the KDC is to choose it. */
static int
shown_length(const char *principal)
{
	int			len = (int) strnlen(principal, PRINCIPAL_SHOWN);

	return len > 0 && principal[len - 1] == '@' ? len - 1 : len;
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

/* Get the credentials from the ticket's cache, or else from the KDC with this keytab. */
static Status
acquire(Kerberos *kerberos, const char *keytab)
{
	gss_key_value_element_desc places[] = {{"client_keytab", keytab}, {"ccache", kerberos->ticket.cache}};
	gss_key_value_set_desc store = {2, places};
	OM_uint32	seconds_left;
	Status		status;

	/* Asking for the lifetime makes the library log in now. */
	status.major = gss_acquire_cred_from(&status.minor, GSS_C_NO_NAME, GSS_C_INDEFINITE, gss_mech_set_krb5,
										 GSS_C_INITIATE,
										 &store, &kerberos->credentials, NULL, &seconds_left);
	return status;
}

/* Give the token to the security context, which writes the next one to "output". */
static Status
advance_context(Kerberos *kerberos, gss_buffer_t input, gss_buffer_t output, OM_uint32 *seconds_left)
{
	Status		status;

	status.major = gss_init_sec_context(&status.minor, kerberos->credentials, &kerberos->context, kerberos->service,
										gss_mech_krb5, GSS_C_MUTUAL_FLAG | GSS_C_SEQUENCE_FLAG | GSS_C_INTEG_FLAG,
										0, GSS_C_NO_CHANNEL_BINDINGS, input, NULL, output, NULL, seconds_left);
	return status;
}

static void
end_context(Kerberos *kerberos)
{
	OM_uint32	ignored;

	gss_delete_sec_context(&ignored, &kerberos->context, GSS_C_NO_BUFFER);
	gss_release_name(&ignored, &kerberos->service);
}

/*
 * Begin a security context with the ticket's principal, given as a name of that type. This asks the KDC
 * unless the cache has the ticket. The caller releases "output".
 */
static bool
begin_context(Kerberos *kerberos, gss_buffer_t name, gss_OID type, gss_buffer_t output, ZklFailure *failure)
{
	const char *principal = kerberos->ticket.principal;
	char		what[128];
	OM_uint32	seconds_left = 0;
	Status		status;

	status.major = gss_import_name(&status.minor, name, type, &kerberos->service);
	if (!GSS_ERROR(status.major))
		status = advance_context(kerberos, GSS_C_NO_BUFFER, output, &seconds_left);
	kerberos->ticket.expires_at = time(NULL) + seconds_left;
	snprintf(what, sizeof(what), "get a ticket for %.*s", shown_length(principal), principal);
	return succeeded(status, what, failure);
}

/* ------------------------------------------------------------------------
 * Obtaining a ticket
 * ------------------------------------------------------------------------
 */

/* Has the KDC refused the request? Errors of the protocol have the first 128 codes. */
static bool
is_refusal(Status status)
{
	krb5_error_code code = (krb5_error_code) status.minor;

	return code == KRB5_PREAUTH_FAILED ||
		(code > KRB5KDC_ERR_NONE && code < KRB5KDC_ERR_NONE + 128 && code != KRB5KDC_ERR_SVC_UNAVAILABLE);
}

/* Log in with the keytab, into that cache of the host which no connection uses. */
static bool
log_in(Kerberos *kerberos, krb5_context context, const char *path, ZklFailure *failure)
{
	ZklTicket  *ticket = &kerberos->ticket;
	uint64_t	hash;
	const char *wrong = zkl_keytab_check(path, &hash);
	char	   *keytab;
	krb5_ccache cache;
	Status		status;

	if (wrong != NULL)
		return zkl_fail(failure, ZKL_TROUBLE_CREDENTIALS_FILE, "zklock.credentials_file %s", wrong);
	if (refusal.keytab_hash == hash && zkl_now() < refusal.until)
	{
		*failure = refusal.failure;
		return false;
	}
	if (asprintf(&keytab, "FILE:%s", path) < 0)
		return zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "out of memory");
	snprintf(ticket->cache, sizeof(ticket->cache), "%s%s",
			 strncmp(ticket->cache, FIRST_CACHE, strlen(FIRST_CACHE)) == 0 ? SECOND_CACHE : FIRST_CACHE, ticket->host);
	if (krb5_cc_resolve(context, ticket->cache, &cache) == 0)
		krb5_cc_destroy(context, cache);
	status = acquire(kerberos, keytab);
	free(keytab);
	if (succeeded(status, "log in with the keytab in zklock.credentials_file", failure))
		return true;
	if (is_refusal(status))
	{
		refusal.until = zkl_now() + REFUSAL_PAUSE;
		refusal.keytab_hash = hash;
		refusal.failure = *failure;
	}
	return false;
}

/*
 * Build the server's principal without a name lookup. Its realm is that of [domain_realm], unless the setting
 * has one.
 */
static krb5_error_code
literal_principal(krb5_context context, const char *service, const char *host, krb5_principal *principal)
{
	bool		whole = strchr(service, '/') != NULL;
	char		name[ZKL_HOST_SIZE];
	char	  **realms;
	krb5_error_code code;

	snprintf(name, sizeof(name), "%s", host);
	for (char *p = name; *p != '\0'; p++)
		*p = (char) tolower((unsigned char) *p);
	code = whole ? krb5_parse_name_flags(context, service, KRB5_PRINCIPAL_PARSE_NO_DEF_REALM, principal) :
		krb5_build_principal(context, principal, 0, "", service, name, (char *) NULL);
	if (code != 0)
		return code;

	/*
	 * A KDC refers both types to other realms, but Kerberos never looks up a
	 * name of the first.
	 */
	(*principal)->type = whole ? KRB5_NT_SRV_INST : KRB5_NT_SRV_HST;
	if ((*principal)->realm.length != 0 || (*principal)->length < 2)
		return 0;
	snprintf(name, sizeof(name), "%.*s", (int) (*principal)->data[1].length, (*principal)->data[1].data);
	code = krb5_get_host_realm(context, name, &realms);
	if (code != 0)
		return code;
	if (realms[0] != NULL)
		code = krb5_set_principal_realm(context, *principal, realms[0]);
	krb5_free_host_realm(context, realms);
	return code;
}

/* Build the server's principal in one of the ways. The caller frees it, also after a failure. */
static krb5_error_code
build_principal(krb5_context context, ZklTicketSource *source, const ZklTicket *ticket, Way way,
				krb5_principal *principal)
{
	krb5_error_code code;

	if (way == WAY_LITERAL || strchr(source->service, '/') != NULL)
		return literal_principal(context, source->service, ticket->host, principal);
	if (way == WAY_PREVIOUS)
	{
		code = krb5_parse_name(context, ticket->principal, principal);
		if (code == 0)
			(*principal)->type = KRB5_NT_SRV_HST;
		return code;
	}
	source->resolving = true;
	code = krb5_sname_to_principal(context, ticket->host, source->service, KRB5_NT_SRV_HST, principal);
	source->resolving = false;
	return code;
}

/* Put a ticket for this principal into the cache. */
static bool
fetch(Kerberos *kerberos, krb5_principal principal, ZklFailure *failure)
{
	gss_buffer_desc name = {sizeof(krb5_principal), &principal};
	gss_buffer_desc output = GSS_C_EMPTY_BUFFER;
	bool		fetched = begin_context(kerberos, &name, (gss_OID) gss_nt_krb5_principal, &output, failure);
	OM_uint32	ignored;

	gss_release_buffer(&ignored, &output);
	end_context(kerberos);
	return fetched;
}

/* Try the ways to name the server until one gives a ticket. The failure is that of the last name. */
static bool
fetch_by_any_name(Kerberos *kerberos, krb5_context context, ZklTicketSource *source, ZklFailure *failure)
{
	ZklTicket  *ticket = &kerberos->ticket;
	Way			ways[] = {WAY_PREVIOUS, ticket->canonical_first ? WAY_CANONICAL : WAY_LITERAL,
	ticket->canonical_first ? WAY_LITERAL : WAY_CANONICAL};
	bool		fetched = false;

	for (size_t i = ticket->principal[0] != '\0' ? 0 : 1; i < sizeof(ways) / sizeof(ways[0]) && !fetched; i++)
	{
		krb5_principal principal = NULL;
		char	   *text = NULL;
		krb5_error_code code = build_principal(context, source, ticket, ways[i], &principal);

		if (code == 0)
			code = krb5_unparse_name(context, principal, &text);
		if (code_is_ok(context, code, "build the server's principal from zklock.krb_service_name", failure) &&
			(i == 0 || strcmp(text, ticket->principal) != 0))
		{
			memset(failure, 0, sizeof(*failure));
			snprintf(ticket->principal, sizeof(ticket->principal), "%s", text);
			fetched = fetch(kerberos, principal, failure);
		}
		krb5_free_unparsed_name(context, text);
		krb5_free_principal(context, principal);
	}
	return fetched;
}

static bool
kerberos_obtain(ZklTicketSource *source, ZklTicket *ticket, ZklFailure *failure)
{
	Kerberos	kerberos = {.ticket = *ticket};
	krb5_context context;
	OM_uint32	ignored;
	bool		obtained;

	if (!code_is_ok(NULL, krb5_init_context(&context), "read its configuration", failure))
		return false;
	obtained = (source->keytab[0] == '\0' || log_in(&kerberos, context, source->keytab, failure)) &&
		fetch_by_any_name(&kerberos, context, source, failure);
	gss_release_cred(&ignored, &kerberos.credentials);
	krb5_free_context(context);
	if (obtained)
		*ticket = kerberos.ticket;
	return obtained;
}

/* ------------------------------------------------------------------------
 * The SASL exchange
 * ------------------------------------------------------------------------
 */

static bool
verify_server(Kerberos *kerberos, ZklToken *token, ZklFailure *failure)
{
	const char *principal = kerberos->ticket.principal;
	gss_buffer_desc input = {token->len, token->bytes};
	gss_buffer_desc output = GSS_C_EMPTY_BUFFER;
	Status		status;

	if (token->len == 0)
	{
		zkl_tickets_refused(kerberos->ticket.host);
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN,
						"the server refused the ticket for %.*s, or does not offer SASL with Kerberos; check zklock.sasl and the server's log",
						shown_length(principal), principal);
	}
	status = advance_context(kerberos, &input, &output, NULL);
	if (!take_token(token, &output, failure))
		return false;
	/* A server with DIGEST-MD5 has sent its challenge. */
	if (GSS_ROUTINE_ERROR(status.major) == GSS_S_DEFECTIVE_TOKEN)
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN, "the server does not offer SASL with Kerberos; check zklock.sasl");
	return succeeded(status, "verify the server", failure) &&
		(status.major == GSS_S_COMPLETE ||
		 zkl_fail(failure, ZKL_TROUBLE_LOGIN, "Kerberos could not verify the server"));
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
		return zkl_fail(failure, ZKL_TROUBLE_LOGIN,
						"the server requires a SASL security layer, which zklock does not support");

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

	end_context(kerberos);
	gss_release_cred(&ignored, &kerberos->credentials);
	free(kerberos);
}

/* Given the real keytab, Kerberos would ask the KDC after half of a ticket's life. */
static bool
use_ticket(Kerberos *kerberos, ZklToken *token, ZklFailure *failure)
{
	ZklTicket  *ticket = &kerberos->ticket;
	gss_buffer_desc name = {strlen(ticket->principal), ticket->principal};
	gss_buffer_desc output = GSS_C_EMPTY_BUFFER;
	bool		begun = (ticket->cache[0] == '\0' ||
						 succeeded(acquire(kerberos, EMPTY_KEYTAB), "read its tickets", failure)) &&
		begin_context(kerberos, &name, GSS_KRB5_NT_PRINCIPAL_NAME, &output, failure);

	return take_token(token, &output, failure) && begun;
}

static void *
kerberos_start(const char *keytab, const char *host, ZklToken *token, ZklFailure *failure)
{
	Kerberos   *kerberos = calloc(1, sizeof(Kerberos));

	(void) keytab;
	if (kerberos == NULL)
	{
		zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "out of memory");
		return NULL;
	}
	if (zkl_tickets_get(host, &kerberos->ticket) ? use_ticket(kerberos, token, failure) :
		zkl_tickets_explain(host, failure))
		return kerberos;
	kerberos_end(kerberos);
	return NULL;
}

const ZklMechanism zkl_gssapi = {.obtain = kerberos_obtain, .start = kerberos_start, .step = kerberos_step,
.end = kerberos_end};
