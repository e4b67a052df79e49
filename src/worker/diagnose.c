/*-------------------------------------------------------------------------
 *
 * diagnose.c
 *	  Name the mistake in the settings that keeps the worker from connecting.
 *
 * Until the worker has connected with the current zklock.hosts, it probes those addresses from
 * time to time (common/probe.h). A finding hides the failed connection, which is only a symptom.
 * The coordinator's entries for zk_session.trouble also pass through here.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/memutils.h"

#include "common/probe.h"
#include "common/readfile.h"
#include "common/settings.h"
#include "shared/shmem.h"
#include "worker/diagnose.h"

/* The first probe starts when the coordinator reports a trouble, or after this much silence. */
#define FIRST_PROBE_AFTER	ZKL_MS(2000)
#define PROBE_PERIOD		ZKL_MS(30000)
#define PROBE_POLL			ZKL_MS(50)

#define CREDENTIALS_PERIOD	ZKL_MS(2000)

#define CORRECTED_HOSTS_SIZE	2048

static char *hosts = NULL;		/* the zklock.hosts that all below is about */
static bool has_connected;
static bool has_probed;
static bool probing;
static ZklTime next_probe;
static char finding[ZKL_TROUBLE_SIZE];	/* "" = none */

/* When each entry of zk_session.trouble ends by itself; 0 = never. */
static ZklTime expires_at[ZKL_TROUBLES];

/* When the credentials file is checked again; 0 = it was usable. */
static ZklTime next_credentials_check;

static bool
credentials_have_blank(void)
{
	return zkl_credentials_file[0] != '\0' && zkl_credentials_have_blank(zkl_credentials_file);
}

static void
drop_finding(void)
{
	zkl_trouble_write(ZKL_TROUBLE_WRONG_SERVER, "");
	finding[0] = '\0';
}

/*
 * Report a credentials file that is not usable. A connection that has logged in does not need it,
 * so without this check a mistake would show only at the next login.
 */
static void
check_credentials(ZklTime now, bool log)
{
	char		text[ZKL_TROUBLE_SIZE] = "";
	const char *wrong = zkl_credentials_check(zkl_credentials_file, zkl_sasl == ZKL_SASL_GSSAPI);

	if (wrong != NULL)
		snprintf(text, sizeof(text), "zklock.credentials_file %s", wrong);
	if (wrong != NULL && log)
		ereport(LOG,
				(errmsg("zklock: %s", text),
				 errdetail("New connections to %s fail until this is corrected. A worker that has connected keeps its previous hosts and TLS settings until then.",
						   zkl_coordinator_name())));
	zkl_trouble_write(ZKL_TROUBLE_CREDENTIALS_FILE, text);
	next_credentials_check = wrong != NULL ? now + CREDENTIALS_PERIOD : 0;
}

void
zkl_diagnose_settings(ZklTime now)
{
	/* At the start, the first attempt to connect reports it. */
	if (hosts != NULL)
		check_credentials(now, true);
	if (hosts == NULL && credentials_have_blank())
		ereport(WARNING,
				(errmsg("the user name or password in zklock.credentials_file begins or ends with a blank"),
				 errdetail("The blank is sent as part of the credentials.")));
	if (hosts != NULL && strcmp(hosts, zkl_hosts) == 0)
		return;
	if (hosts != NULL)
		pfree(hosts);
	hosts = MemoryContextStrdup(TopMemoryContext, zkl_hosts);
	has_connected = has_probed = probing = false;
	next_probe = now + FIRST_PROBE_AFTER;
	drop_finding();
	zkl_trouble_clear(ZKL_TROUBLES_OF_OUTAGE);
}

static void
report_finding(ZklProbeResult result, const ZklHostPort *server)
{
	char		corrected[CORRECTED_HOSTS_SIZE];
	char	   *what;
	char	   *text;

	zkl_hosts_rewrite(hosts,
					  result == ZKL_PROBE_ZOOKEEPER ? ZKL_SCHEME_ZOOKEEPER :
					  result == ZKL_PROBE_ETCD ? ZKL_SCHEME_ETCD : ZKL_SCHEME_ETCDS,
					  true, corrected, sizeof(corrected));
	what = psprintf("%.60s:%s %s", server->host, server->port,
					result == ZKL_PROBE_ZOOKEEPER ? "is ZooKeeper, not etcd:" :
					result == ZKL_PROBE_ETCD ? "is etcd, not ZooKeeper:" :
					"expects TLS: for ZooKeeper, begin zklock.hosts with zookeepers://; for etcd,");
	text = psprintf("%s set zklock.hosts = '%s' and restart the server", what, corrected);
	if (finding[0] == '\0')
		ereport(LOG, (errmsg("zklock: %s", text)));
	if (strlen(text) < sizeof(finding))
		strlcpy(finding, text, sizeof(finding));
	else
		snprintf(finding, sizeof(finding), "%s %s zklock.hosts and restart the server", what,
				 result == ZKL_PROBE_ZOOKEEPER ? "remove the scheme from" :
				 result == ZKL_PROBE_ETCD ? "put etcd:// at the start of" : "put etcds:// at the start of");
	zkl_trouble_write(ZKL_TROUBLE_WRONG_SERVER, finding);
	pfree(text);
	pfree(what);
}

static ZklTime
advance_probe(bool connected, ZklTime now)
{
	ZklHostPort server;
	ZklProbeResult result;

	if (connected && !has_connected)
	{
		has_connected = true;
		drop_finding();
	}

	/* The probe has no TLS, so it would report that the server expects it. */
	if (has_connected || zkl_hosts_scheme(hosts, NULL) == ZKL_SCHEME_ZOOKEEPERS)
		return now + PROBE_PERIOD;
	if (!probing && now >= next_probe)
	{
		/* The probe of an earlier zklock.hosts may still be running. */
		has_probed = true;
		probing = zkl_probe_start(hosts);
		next_probe = now + (probing ? PROBE_PERIOD : FIRST_PROBE_AFTER);
	}
	if (!probing)
		return next_probe;

	result = zkl_probe_result(&server);
	if (result == ZKL_PROBE_RUNNING)
		return now + PROBE_POLL;
	probing = false;
	if (result == ZKL_PROBE_NOTHING)
		drop_finding();
	else
		report_finding(result, &server);
	return next_probe;
}

/* Clear the entries whose duration is over. Returns the next expiry, or "until" if that is earlier. */
static ZklTime
expire_entries(ZklTime now, ZklTime until)
{
	for (int cause = 0; cause < ZKL_TROUBLES; cause++)
	{
		if (expires_at[cause] > now)
			until = Min(until, expires_at[cause]);
		else if (expires_at[cause] != 0)
		{
			expires_at[cause] = 0;
			zkl_trouble_clear(ZKL_TROUBLE_BIT(cause));
		}
	}
	return until;
}

ZklTime
zkl_diagnose_advance(bool connected, ZklTime now)
{
	ZklTime		until = expire_entries(now, advance_probe(connected, now));

	if (next_credentials_check != 0 && now >= next_credentials_check)
		check_credentials(now, false);
	return next_credentials_check != 0 ? Min(until, next_credentials_check) : until;
}

void
zkl_diagnose_trouble(const ZklEvent *event, ZklTime now)
{
	const char *text = event->text;
	char		extended[ZKL_TROUBLE_SIZE];

	if (text[0] != '\0' && !has_probed)
		next_probe = 0;
	if (text[0] != '\0' && (event->cause == ZKL_TROUBLE_LOGIN || event->cause == ZKL_TROUBLE_PERMISSION) &&
		credentials_have_blank())
	{
		snprintf(extended, sizeof(extended),
				 "%.160s; the user name or password in zklock.credentials_file begins or ends with a blank", text);
		text = extended;
	}
	if (text[0] != '\0' && event->cause == ZKL_TROUBLE_CREDENTIALS_FILE)
		next_credentials_check = now + CREDENTIALS_PERIOD;
	expires_at[event->cause] = event->timeout != 0 ? now + event->timeout : 0;
	zkl_trouble_write(event->cause, text);
}
