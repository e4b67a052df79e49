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

#include <stdarg.h>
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
	ZklEtcdTlsFiles files = {etcd->files[0], etcd->files[1], etcd->files[2]};
	char		fault[ZKL_ETCD_TEXT_SIZE];
	char		text[ZKL_TROUBLE_SIZE] = "";

	if (zkl_hosts_scheme(etcd->hosts, NULL) != ZKL_SCHEME_ETCDS || zkl_etcd_tls_check(&files, fault, sizeof(fault)))
		fault[0] = '\0';
	else
		snprintf(text, sizeof(text), "%s; new connections to etcd fail until this is corrected", fault);
	if (fault[0] != '\0' && strcmp(fault, tls_fault) != 0)
		etcd_log(etcd, NULL, "zklock: %s", text);
	snprintf(tls_fault, sizeof(tls_fault), "%s", fault);
	etcd_trouble(etcd, ZKL_TROUBLE_TLS_FILES, text);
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
	etcd_status_if_due(etcd, now);
	etcd_sweep_if_due(etcd, now);
}

/* When does run() want to be called again, if nothing comes in before? */
static ZklTime
next_run(const Etcd *etcd, ZklTime now)
{
	ZklTime		until = Min(etcd->next_tick, etcd_connection_next(etcd, now));

	/*
	 * what the lease has to write waits for the answer to what is being
	 * written
	 */
	if (etcd->link == LINK_CONNECTED && !etcd_survey_is_pending(etcd))
		until = Min(until, Max(zkl_etcd_lease_next_at(&etcd->lease, now),
							   now + (etcd->nputs > 0 ? ZKL_MS(1) : 0)));
	until = Min(until, Min(etcd->next_todo, etcd->next_watch));
	if (etcd->link == LINK_CONNECTED && etcd->mark_wanted && etcd->began)
		until = Min(until, etcd->mark_at);
	until = Min(until, etcd_questions_next(etcd, now));
	return until;
}

static ZklTime
run(Etcd *etcd)
{
	ZklTime		now = zkl_now();

	etcd_connection_advance(etcd, now);
	tick(etcd, now);
	etcd_session_advance(etcd, now);
	etcd_questions_send(etcd, now);
	etcd_writes_advance(etcd, now);
	etcd_contenders_watch_old(etcd, now);
	etcd_connection_flush(etcd);
	etcd_arena_reset(&etcd->arena);
	return next_run(etcd, zkl_now());
}

/* ------------------------------------------------------------------------
 * Events
 * ------------------------------------------------------------------------
 */

void *
etcd_alloc(Etcd *etcd, size_t size)
{
	void	   *memory = calloc(1, size);

	if (memory == NULL)
		etcd_fail(etcd, "out of memory");
	return memory;
}

/* A fresh event behind all others, to be filled in before the next one: that may move it. */
ZklEvent *
etcd_event(Etcd *etcd, ZklEventKind kind)
{
	ZklEvent   *event = zkl_events_push(&etcd->events, kind);

	if (event == NULL)
		etcd_fail(etcd, "out of memory");
	return event;
}

ZklEvent *
etcd_slot_event(Etcd *etcd, ZklEventKind kind, int slot)
{
	ZklEvent   *event = etcd_event(etcd, kind);

	event->slot = slot;
	event->serial = etcd->slots[slot].want.serial;
	return event;
}

static bool
next(Etcd *etcd, ZklEvent *event)
{
	while (zkl_events_pop(&etcd->events, event))
	{
		if (!zkl_event_is_silenced(event) || !etcd->slots[event->slot].silent)
			return true;
		free(event->answer);
	}
	return false;
}

/* Set the entry of a cause in zk_session.trouble; "" clears it. */
void
etcd_trouble(Etcd *etcd, ZklTrouble cause, const char *text)
{
	etcd_trouble_for(etcd, cause, text, 0);
}

/* The same for a cause whose end is not observed: the entry ends unless it is set again in time. */
void
etcd_trouble_for(Etcd *etcd, ZklTrouble cause, const char *text, ZklTime duration)
{
	ZklEvent   *event = etcd_event(etcd, ZKL_EVENT_TROUBLE);

	event->cause = cause;
	event->timeout = duration;
	snprintf(event->text, sizeof(event->text), "%s", text);
}

/* A line for the server's log; "detail" may be NULL. */
void
etcd_log(Etcd *etcd, const char *detail, const char *format, ...)
{
	char		message[1024];
	va_list		args;

	va_start(args, format);
	vsnprintf(message, sizeof(message), format, args);
	va_end(args);
	etcd->target.host->log(ZKL_LOG_LOG, message, detail, NULL);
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
	etcd->files[0] = copy(target, target->ssl_ca_file);
	etcd->files[1] = copy(target, target->ssl_cert_file);
	etcd->files[2] = copy(target, target->ssl_key_file);
}

static Etcd *
attach(const ZklTarget *target, ZklTime now, bool *goes_on)
{
	Etcd	   *etcd = calloc(1, sizeof(Etcd));

	if (etcd == NULL)
		target->host->fail("out of memory");
	set_target(etcd, target);
	if (etcd_epoll() < 0)
		etcd_fail(etcd, "could not create an epoll descriptor");
	etcd->survivor = target->survivor;
	etcd->leaving_cause = ZKL_TROUBLE_CONNECTION;
	etcd->batch_max = BATCH_MAX;
	etcd->quota = DEFAULT_QUOTA;
	/* not all servers begin with the same member */
	etcd->member = (int) ((unsigned int) target->pid % (unsigned int) zkl_hosts_members(etcd->hosts));
	etcd_arena_init(&etcd->arena, target->host->fail);
	etcd_contenders_init(etcd);
	etcd_session_attach(etcd, now, goes_on);
	etcd_look_up_members(etcd, now);
	etcd_choice_attach(etcd);
	return etcd;
}

/* Other members, or other files: begin with them at the next connection. */
static void
reload(Etcd *etcd, const ZklTarget *target)
{
	bool		others = strcmp(etcd->hosts, target->hosts) != 0;

	set_target(etcd, target);
	/* whoever has changed something wants to know what is wrong now */
	etcd->causes.n = 0;
	etcd->chooser.causes.n = 0;
	tls_fault[0] = '\0';
	check_tls_files(etcd);
	etcd_survey_want(etcd, SURVEY_ANEW);
	if (!others)
		return;
	etcd_look_up_members(etcd, zkl_now());
	etcd_next_member(etcd, "zklock.hosts changed", zkl_now());
	etcd->member = 0;
	etcd->retry_at = 0;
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
	health->connected = etcd->link == LINK_CONNECTED && etcd->served;
	health->session = etcd->began ? etcd->session : 0;
	health->timeout = etcd->lease.timeout;
	if (health->connected)
	{
		memcpy(health->server, etcd->address, sizeof(health->server));
		memcpy(health->version, etcd->version, sizeof(health->version));
	}
	health->heartbeat_sent = etcd->heartbeat_sent;
	health->heartbeat_took = etcd->heartbeat_took;
	health->heartbeats = etcd->heartbeats;
	health->heartbeat_failures = etcd->heartbeat_failures;
	health->connects = etcd->connects;
	health->lease_replacements = etcd->lease_replacements;
	health->requests = etcd->requests;
	health->in_flight = etcd->in_flight;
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
