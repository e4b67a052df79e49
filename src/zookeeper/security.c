/*-------------------------------------------------------------------------
 *
 * security.c
 *	  TLS and SASL as the main thread sees them: their settings, and what goes wrong with them.
 *
 * The work is done by a relay (relay/relay.h), which exists only with zookeepers:// or zklock.sasl.
 * A worker keeps the TLS settings that it started with. When they change and pass their review, it
 * restarts, and the next worker continues the session.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "zookeeper/internal.h"

bool
zk_is_relayed(const Zk *zk)
{
	return zk->security.tls || zk->target.sasl != ZKL_SASL_OFF;
}

/* Returns what a relay needs. The list of servers is NULL until the names are resolved. */
ZklRelayTarget
zk_relay_target(const Zk *zk)
{
	ZklRelayTarget target = {
		.servers = zk->addresses,
		.tls_files = zk->security.tls ? &zk->security.in_use : NULL,
		.sasl = zk->target.sasl,
		.credentials_file = zk->target.credentials_file,
		.krb_service_name = zk->target.krb_service_name
	};

	return target;
}

/* Returns false, and reports why, if no connection with these settings is possible. */
bool
zk_security_is_possible(Zk *zk)
{
	ZklRelayTarget target = zk_relay_target(zk);
	const char *missing = zkl_relay_missing(&target);

	if (missing != NULL)
		zk_no_connection(zk, ZKL_TROUBLE_LIBRARY, missing);
	else if (target.sasl == ZKL_SASL_DIGEST_MD5 && target.credentials_file[0] == '\0')
		zk_no_connection(zk, ZKL_TROUBLE_LOGIN, "zklock.sasl = 'digest-md5' requires zklock.credentials_file");
	else
		return true;
	return false;
}

/* ------------------------------------------------------------------------
 * The TLS settings
 * ------------------------------------------------------------------------
 */

static const char *
copy_name(Zk *zk, const char *name)
{
	return memcpy(zk_alloc(zk, strlen(name) + 1), name, strlen(name) + 1);
}

void
zk_security_attach(Zk *zk, const ZklTarget *target)
{
	Security   *security = &zk->security;
	ZklTlsReview *review = &security->review;

	security->tls = zkl_hosts_use_tls(target->hosts);
	review->coordinator = "ZooKeeper";
	review->host = target->host;
	review->events = &zk->events;
	zkl_tls_review_configure(review, target, security->tls);
	if (!security->tls)
		return;
	security->in_use.ca = copy_name(zk, review->files.ca);
	security->in_use.cert = copy_name(zk, review->files.cert);
	security->in_use.key = copy_name(zk, review->files.key);
	(void) zk_security_review(zk);
}

/* Report on the configured TLS files. Returns false if the worker must keep its previous settings. */
bool
zk_security_review(Zk *zk)
{
	/* zk_security_is_possible() reports a build without TLS. */
	if (zk->security.tls && zkl_tls_init() != NULL)
		return true;
	return zkl_tls_review(&zk->security.review, zk->connects > 0, zk->link == LINK_CONNECTED);
}

/* Do the configured TLS settings differ from this worker's? */
bool
zk_security_has_changed(const Zk *zk)
{
	const Security *security = &zk->security;
	const ZklTlsFiles *files = &security->review.files;

	if (!security->tls || !security->review.tls)
		return security->tls != security->review.tls;
	return strcmp(files->ca, security->in_use.ca) != 0 || strcmp(files->cert, security->in_use.cert) != 0 ||
		strcmp(files->key, security->in_use.key) != 0;
}

/* ------------------------------------------------------------------------
 * Failures
 * ------------------------------------------------------------------------
 */

/*
 * A server has closed the connection for lack of authentication. The digest scheme admits any
 * password, so with credentials that is not the one it demands.
 */
void
zk_security_report_demand(Zk *zk)
{
	zk_trouble(zk, ZKL_TROUBLE_CONNECTION, "");
	zk_no_connection(zk, ZKL_TROUBLE_LOGIN,
					 zk->target.sasl != ZKL_SASL_OFF ?
					 "the servers require another scheme than SASL (see their enforce.auth.schemes)" :
					 zk->target.credentials_file[0] != '\0' ?
					 "the servers require SASL or another scheme than digest: set zklock.sasl (see their sessionRequireClientSASLAuth and enforce.auth.schemes)" :
					 "the servers require every client to authenticate: set zklock.credentials_file, and zklock.sasl if they require SASL");
}

static void
report_failure(Zk *zk, const ZklFailure *failure, ZklTime now)
{
	char		text[ZKL_TROUBLE_SIZE];

	snprintf(text, sizeof(text), "%s", failure->text);
	if (failure->closed && !zk->has_connected)
		snprintf(text, sizeof(text), "%.120s: it has no quorum, has too many clients, or %s", failure->text,
				 zk->security.tls ? "does not trust the client certificate (zklock.ssl_cert_file)" :
				 "expects TLS (zookeepers://)");
	if (zkl_cause_is_new(&zk->causes, text, now))
		zk_log(zk, NULL, "zklock: a connection to ZooKeeper failed: %s", text);
	if (failure->superseded)
		return;

	/* The server was reached. */
	if (failure->cause != ZKL_TROUBLE_CONNECTION)
		zk_trouble(zk, ZKL_TROUBLE_CONNECTION, "");
	zk_trouble(zk, failure->cause, text);
}

/* The worker may still have an earlier ticket, or use other servers, so only the log says this. */
static void
report_missing_ticket(Zk *zk, const ZklFailure *failure, ZklTime now)
{
	if (zkl_cause_is_new(&zk->security.ticket_causes, failure->text, now))
		zk_log(zk, "An open connection is not affected, and earlier tickets stay in use until they expire.",
			   "zklock: could not prepare a later connection to ZooKeeper: %s", failure->text);
}

/* Report why the relay's connections have ended. heartbeats.c clears the entries when a write succeeds. */
void
zk_security_report_failures(Zk *zk, ZklTime now)
{
	ZklFailure	failure;

	while (zk->client != NULL && zkl_client_next_failure(zk->client, &failure))
	{
		if (failure.in_advance)
			report_missing_ticket(zk, &failure, now);
		else if (zk->security.was_cut)
			zk->security.was_cut = false;
		else if (failure.cause == ZKL_TROUBLE_TLS_FILES)
			zk->security.review.next_check = now;
		else if (failure.closed && zk->wants_credentials)
			zk_security_report_demand(zk);
		else
			report_failure(zk, &failure, now);
	}
}
