/*-------------------------------------------------------------------------
 *
 * security.c
 *	  TLS and SASL as the main thread sees them: their settings, and what goes wrong with them.
 *
 * The work is done by a relay (relay/relay.h), which exists only with zookeepers:// or zklock.sasl.
 * A worker keeps the TLS settings that it started with. When they change, it restarts, and the next
 * worker continues the session.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "zookeeper/internal.h"

/* While the TLS files are not usable, they are checked again after this many ticks. */
#define TLS_CHECK_TICKS	2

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
		.credentials_file = zk->target.credentials_file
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

static void
set_name(Zk *zk, const char **name, const char *value)
{
	size_t		len = value != NULL ? strlen(value) : 0;

	free((void *) *name);
	*name = memcpy(zk_alloc(zk, len + 1), len > 0 ? value : "", len + 1);
}

static void
set_files(Zk *zk, ZklTlsFiles *files, const ZklTarget *target)
{
	set_name(zk, &files->ca, target->ssl_ca_file);
	set_name(zk, &files->cert, target->ssl_cert_file);
	set_name(zk, &files->key, target->ssl_key_file);
}

static void
restart_worker(Zk *zk)
{
	snprintf(zk_event(zk, ZKL_EVENT_CANNOT_GO_ON)->text, ZKL_TROUBLE_SIZE,
			 "the TLS settings changed, restarting the worker with the same ZooKeeper session");
}

/*
 * Report configured TLS files that are not usable, and switch to those that are. A restart with
 * unusable files would cost all locks, so a worker that has connected waits for their correction.
 */
static void
check_tls_files(Zk *zk)
{
	Security   *security = &zk->security;
	const ZklTlsFiles *files = &security->configured;
	char		fault[sizeof(security->fault)];
	char		text[ZKL_TROUBLE_SIZE] = "";

	if (!security->tls || zkl_tls_init() != NULL)
		return;
	if (zkl_tls_check(files, fault, sizeof(fault)))
		fault[0] = '\0';
	else
		snprintf(text, sizeof(text), "%s; new connections to ZooKeeper fail until this is corrected", fault);
	if (fault[0] != '\0' && strcmp(fault, security->fault) != 0)
		zk_log(zk, NULL, "zklock: %s", text);
	memcpy(security->fault, fault, sizeof(fault));
	zk_trouble(zk, ZKL_TROUBLE_TLS_FILES, text);

	if ((fault[0] == '\0' || !zk->has_connected) &&
		(strcmp(files->ca, security->in_use.ca) != 0 || strcmp(files->cert, security->in_use.cert) != 0 ||
		 strcmp(files->key, security->in_use.key) != 0))
		restart_worker(zk);
}

void
zk_security_attach(Zk *zk, const ZklTarget *target)
{
	zk->security.tls = zkl_hosts_use_tls(target->hosts);
	if (!zk->security.tls)
		return;
	set_files(zk, &zk->security.in_use, target);
	set_files(zk, &zk->security.configured, target);
	check_tls_files(zk);
}

void
zk_security_reload(Zk *zk, const ZklTarget *target)
{
	if (zk->security.tls != zkl_hosts_use_tls(target->hosts))
		restart_worker(zk);
	else if (zk->security.tls)
	{
		set_files(zk, &zk->security.configured, target);
		zk->security.fault[0] = '\0';
		check_tls_files(zk);
	}
}

void
zk_security_tick(Zk *zk)
{
	if (zk->security.fault[0] != '\0' && zk->ticks % TLS_CHECK_TICKS == 0)
		check_tls_files(zk);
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

/* Report why the relay's connections have ended. session.c clears the entries when a write succeeds. */
void
zk_security_report_failures(Zk *zk, ZklTime now)
{
	ZklFailure	failure;

	while (zk->client != NULL && zkl_client_next_failure(zk->client, &failure))
	{
		if (failure.cause == ZKL_TROUBLE_TLS_FILES)
		{
			if (zk->security.fault[0] == '\0')
				check_tls_files(zk);
		}
		else if (failure.closed && zk->wants_credentials)
			zk_security_report_demand(zk);
		else
			report_failure(zk, &failure, now);
	}
}
