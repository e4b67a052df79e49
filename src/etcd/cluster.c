/*-------------------------------------------------------------------------
 *
 * cluster.c
 *	  The coordinator that is an etcd cluster: the functions of coordinator.h.
 *
 * receive() takes in what the connections have; run() does what is due, and sends what the
 * machines want. internal.h says what is in which file.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/cluster.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "etcd/connection/version.h"
#include "etcd/internal.h"

#define TICK_PERIOD		ZKL_MS(1000)

static void apply_settings(Etcd *etcd);

static void
tick(Etcd *etcd, ZklTime now)
{
	if (now < etcd->next_tick)
		return;
	etcd->next_tick = now + TICK_PERIOD;
	etcd->ticks++;
	if (zkl_tls_review_is_due(&etcd->tls_review))
		apply_settings(etcd);
	etcd_contenders_tick(etcd);
	etcd_status_if_due(&etcd->conn, now);
	etcd_sweep_if_due(etcd, now);
}

/* When does run() want to be called again, if nothing comes in before? */
static ZklTime
next_run(const Etcd *etcd, ZklTime now)
{
	ZklTime		until = Min(etcd->next_tick, etcd_calls_next(etcd, now));

	/*
	 * what the lease has to write waits for the answer to what is being
	 * written
	 */
	if (etcd->conn.link == LINK_CONNECTED && !etcd_survey_is_pending(&etcd->conn))
		until = Min(until, Max(zkl_etcd_lease_next_at(&etcd->lease, now),
							   now + (etcd->nputs > 0 ? ZKL_MS(1) : 0)));
	until = Min(until, Min(etcd->next_todo, etcd->next_watch));
	if (etcd->conn.link == LINK_CONNECTED && etcd->mark_wanted && etcd->began)
		until = Min(until, etcd->mark_at);
	until = Min(until, etcd_questions_next(etcd, now));
	return until;
}

static ZklTime
run(Etcd *etcd)
{
	ZklTime		now = zkl_now();

	etcd_calls_advance(etcd, now);
	tick(etcd, now);
	etcd_session_advance(etcd, now);
	etcd_questions_send(etcd, now);
	etcd_writes_advance(etcd, now);
	etcd_contenders_watch_old(etcd, now);
	etcd_calls_flush(etcd);
	etcd_arena_reset(&etcd->arena);
	etcd_arena_reset(&etcd->conn.arena);
	return next_run(etcd, zkl_now());
}

/* ------------------------------------------------------------------------
 * Events
 * ------------------------------------------------------------------------
 */

static bool
next(Etcd *etcd, ZklEvent *event)
{
	while (zkl_events_pop(&etcd->reporter.events, event))
	{
		if (!zkl_event_is_silenced(event) || !etcd->slots[event->slot].silent)
			return true;
		free(event->answer);
	}
	return false;
}

/* ------------------------------------------------------------------------
 * Beginning, end, and in between
 * ------------------------------------------------------------------------
 */

static size_t
memory_size(int nslots)
{
	(void) nslots;
	return 0;
}

static char *
copy(const ZklTarget *target, const char *text)
{
	char	   *copied = strdup(text != NULL ? text : "");

	if (copied == NULL)
		target->host->fail("out of memory");
	return copied;
}

/*
 * Copy the settings. The caller decides when "next_hosts" takes effect. A connection does not use TLS
 * files that are worse than its previous ones.
 */
static void
set_target(Etcd *etcd, const ZklTarget *target)
{
	ZklTlsReview *review = &etcd->tls_review;

	free(etcd->next_hosts);
	for (int i = 0; i < 3; i++)
		free(etcd->files[i]);
	etcd->target = *target;
	etcd->target.hosts = etcd->hosts;
	etcd->next_hosts = copy(target, target->hosts);
	etcd->target.ssl_ca_file = etcd->files[0] = copy(target, target->ssl_ca_file);
	etcd->target.ssl_cert_file = etcd->files[1] = copy(target, target->ssl_cert_file);
	etcd->target.ssl_key_file = etcd->files[2] = copy(target, target->ssl_key_file);
	zkl_tls_review_configure(review, target, zkl_hosts_scheme(target->hosts, NULL) == ZKL_SCHEME_ETCDS);
}

static Etcd *
attach(const ZklTarget *target, ZklTime now, bool *goes_on)
{
	Etcd	   *etcd = calloc(1, sizeof(Etcd));

	if (etcd == NULL)
		target->host->fail("out of memory");
	etcd->reporter.host = target->host;
	etcd->tls_review.coordinator = "etcd";
	etcd->tls_review.host = target->host;
	etcd->tls_review.events = &etcd->reporter.events;
	set_target(etcd, target);
	etcd->target.hosts = etcd->hosts = copy(target, target->hosts);
	etcd->survivor = target->survivor;
	etcd->batch_max = BATCH_MAX;
	etcd_arena_init(&etcd->arena, target->host->fail);
	etcd_contenders_init(etcd);
	etcd_session_attach(etcd, now, goes_on);
	etcd_calls_init(etcd, now);
	return etcd;
}

/* Switch to the members of the latest reload, unless its TLS files would cost the session. */
static void
apply_settings(Etcd *etcd)
{
	if (!zkl_tls_review(&etcd->tls_review, etcd->connects > 0, etcd->conn.link == LINK_CONNECTED) ||
		strcmp(etcd->hosts, etcd->next_hosts) == 0)
		return;
	free(etcd->hosts);
	etcd->target.hosts = etcd->hosts = copy(&etcd->target, etcd->next_hosts);
	etcd_connection_reload(&etcd->conn, true, zkl_now());
}

static void
reload(Etcd *etcd, const ZklTarget *target)
{
	set_target(etcd, target);
	etcd_connection_reload(&etcd->conn, false, zkl_now());
	apply_settings(etcd);
}

static void
want_mark(Etcd *etcd)
{
	etcd->mark_wanted = true;
}

/* We never end a session of our own accord, so ENDING is never said. */
static void
end(Etcd *etcd)
{
	(void) etcd;
}

static void
health(Etcd *etcd, ZklCoordinatorHealth *health)
{
	memset(health, 0, sizeof(*health));
	health->connected = etcd->conn.link == LINK_CONNECTED && etcd->conn.served;
	health->session = etcd->began ? etcd->session : 0;
	health->timeout = etcd->lease.timeout;
	if (health->connected)
	{
		memcpy(health->server, etcd->conn.address, sizeof(health->server));
		memcpy(health->version, etcd->conn.status.version, sizeof(health->version));
		health->version_advice = zkl_etcd_version_advice(health->version);
	}
	health->heartbeat_sent = etcd->heartbeat_sent;
	health->heartbeat_took = etcd->heartbeat_took;
	health->heartbeats = etcd->heartbeats;
	health->heartbeat_failures = etcd->heartbeat_failures;
	health->connects = etcd->connects;
	health->lease_replacements = etcd->lease_replacements;
	health->requests = etcd->conn.requests;
	health->in_flight = etcd->conn.in_flight;
	health->namesake = etcd->survivor->namesake;
	health->node_bytes = health->node_budget = health->watch_bytes = health->watch_budget = -1;
}

const ZklCoordinatorOps zkl_etcd = {
	.name = "etcd",
	.memory_size = memory_size,
	.attach = attach,
	.want = etcd_want,
	.let_go = etcd_let_go,
	.give_up = etcd_give_up,
	.ask = etcd_ask,
	.withdraw = etcd_withdraw,
	.want_mark = want_mark,
	.end = end,
	.reload = reload,
	.receive = etcd_receive,
	.run = run,
	.next = next,
	.fd = etcd_epoll,
	.health = health,
	.close = etcd_session_close
};
