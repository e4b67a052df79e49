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

#include "etcd/internal.h"

#define TICK_PERIOD		ZKL_MS(1000)

/* While the TLS files are not usable, they are checked again after this many ticks. */
#define TLS_CHECK_TICKS	2

/* What is wrong with the TLS files; "" = nothing. A process has one coordinator. */
static char tls_fault[ZKL_ETCD_TEXT_SIZE];

/*
 * Report TLS files that are not usable. An open connection does not need them, so without this
 * check a mistake would show only when that connection fails, and would then cost all locks.
 */
static void
check_tls_files(Etcd *etcd)
{
	ZklTlsFiles files = {etcd->files[0], etcd->files[1], etcd->files[2]};
	char		fault[ZKL_ETCD_TEXT_SIZE];
	char		text[ZKL_TROUBLE_SIZE] = "";

	if (zkl_hosts_scheme(etcd->hosts, NULL) != ZKL_SCHEME_ETCDS || zkl_tls_check(&files, fault, sizeof(fault)))
		fault[0] = '\0';
	else
		snprintf(text, sizeof(text), "%s; new connections to etcd fail until this is corrected", fault);
	if (fault[0] != '\0' && strcmp(fault, tls_fault) != 0)
		etcd_log(&etcd->reporter, NULL, "zklock: %s", text);
	snprintf(tls_fault, sizeof(tls_fault), "%s", fault);
	etcd_trouble(&etcd->reporter, ZKL_TROUBLE_TLS_FILES, text);
}

static void
tick(Etcd *etcd, ZklTime now)
{
	if (now < etcd->next_tick)
		return;
	etcd->next_tick = now + TICK_PERIOD;
	etcd->ticks++;
	if (tls_fault[0] != '\0' && etcd->ticks % TLS_CHECK_TICKS == 0)
		check_tls_files(etcd);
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

/* The strings of settings that can change are the caller's for now only. */
static void
set_target(Etcd *etcd, const ZklTarget *target)
{
	char	   *hosts = copy(target, target->hosts);

	free(etcd->hosts);
	for (int i = 0; i < 3; i++)
		free(etcd->files[i]);
	etcd->target = *target;
	etcd->hosts = hosts;
	etcd->target.hosts = hosts;
	etcd->target.ssl_ca_file = etcd->files[0] = copy(target, target->ssl_ca_file);
	etcd->target.ssl_cert_file = etcd->files[1] = copy(target, target->ssl_cert_file);
	etcd->target.ssl_key_file = etcd->files[2] = copy(target, target->ssl_key_file);
}

static Etcd *
attach(const ZklTarget *target, ZklTime now, bool *goes_on)
{
	Etcd	   *etcd = calloc(1, sizeof(Etcd));

	if (etcd == NULL)
		target->host->fail("out of memory");
	etcd->reporter.host = target->host;
	set_target(etcd, target);
	etcd->survivor = target->survivor;
	etcd->batch_max = BATCH_MAX;
	etcd_arena_init(&etcd->arena, target->host->fail);
	etcd_contenders_init(etcd);
	etcd_session_attach(etcd, now, goes_on);
	etcd_calls_init(etcd, now);
	return etcd;
}

/* Other members, or other files: begin with them at the next connection. */
static void
reload(Etcd *etcd, const ZklTarget *target)
{
	bool		others = strcmp(etcd->hosts, target->hosts) != 0;

	set_target(etcd, target);
	tls_fault[0] = '\0';
	check_tls_files(etcd);
	etcd_connection_reload(&etcd->conn, others, zkl_now());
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
