/*-------------------------------------------------------------------------
 *
 * watch_stream.c
 *	  The connection for watches, and whether it works.
 *
 * The stream has a connection of its own (see watches.c), which can fail while calls work. A
 * TCP balancer may forget it without a reset, or route it to a member that refuses the token.
 * TCP keepalives reach only the balancer, and etcd closes connections that send frequent HTTP/2
 * pings. So the worker probes the stream itself: after T/8 of silence it creates a watch and
 * cancels it. A stream that does not answer within T/4 is replaced.
 *
 * From a failure until etcd creates a watch again, waiters check their queues every T/4. Either
 * way a handover is late by less than T/2.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>

#include "etcd/internal.h"

/* Between two attempts to connect. */
#define CONNECT_PERIOD		ZKL_MS(500)

/* So many failures in a row are more than a change of leader or an expired token. */
#define FAILURES_REPORTED	3

/* Close the connection, if there is one. The next one creates all watches again. */
void
etcd_watch_stream_close(Etcd *etcd)
{
	zkl_etcd_channel_free(etcd->watch_channel);
	etcd->watch_channel = NULL;
	etcd->watch_probed_at = 0;
	etcd_watches_disconnected(etcd);
}

/* "silent": the stream has stopped answering, which is logged even if it happens once. */
static void
stream_failed(Etcd *etcd, const char *why, bool silent, ZklTime now)
{
	char		text[ZKL_TROUBLE_SIZE];
	bool		repeated = ++etcd->watch_failures >= FAILURES_REPORTED;

	etcd_watch_stream_close(etcd);
	/* when calls fail too, members.c reports the outage */
	if (!(silent || repeated) || now - etcd->heartbeat_sent >= etcd->lease.timeout * 3 / 16)
		return;
	snprintf(text, sizeof(text), "watches on etcd failed: %.60s: %.160s", etcd->conn.server, why);
	if (zkl_cause_is_new(&etcd->watch_causes, text, now))
		etcd_log(&etcd->reporter,
				 "The worker opens another connection for them. Until that works, waiters check their locks four times per session timeout.",
				 "zklock: %s", text);
	if (repeated)
		etcd_trouble(&etcd->reporter, ZKL_TROUBLE_WATCHES, text);
}

static void
open_stream(Etcd *etcd, ZklTime now)
{
	char		error[ZKL_ETCD_TEXT_SIZE];

	etcd->watch_retry_at = now + CONNECT_PERIOD;
	etcd->watch_opened_at = now;
	etcd->watch_channel = etcd_open_channel(&etcd->conn, etcd->conn.member, etcd->conn.address, error, sizeof(error));
	if (etcd->watch_channel == NULL)
		stream_failed(etcd, error, false, now);
	else if (!zkl_etcd_channel_set_token(etcd->watch_channel, etcd->conn.auth.token))
		etcd_fail(&etcd->reporter, "out of memory");
}

static void
probe(Etcd *etcd, ZklTime now)
{
	etcd->watch_probed_at = now;
	etcd_watches_probe(etcd);
}

/* When is the connection to be opened, probed or given up? */
static ZklTime
due_at(const Etcd *etcd)
{
	ZklTime		stall = zkl_etcd_lease_stall(etcd->lease.timeout);

	if (etcd->watch_channel == NULL)
		return etcd->watch_retry_at;
	if (!etcd->watch_ready)
		return etcd->watch_opened_at + stall;
	return etcd->watch_probed_at != 0 ? etcd->watch_probed_at + stall : etcd->watch_heard_at + stall / 2;
}

/* Do what is due. The caller has checked that calls can be sent. */
void
etcd_watch_stream_advance(Etcd *etcd, ZklTime now)
{
	if (now >= due_at(etcd))
	{
		if (etcd->watch_channel == NULL)
			open_stream(etcd, now);
		else if (etcd->watch_ready && etcd->watch_probed_at == 0)
			probe(etcd, now);
		else
			stream_failed(etcd, "their connection does not answer", true, now);
	}
	if (etcd->watch_failures > 0 && now >= etcd->watch_poll_at)
	{
		etcd->watch_poll_at = now + zkl_etcd_lease_stall(etcd->lease.timeout);
		etcd_watches_poll(etcd);
	}
}

/* Returns when etcd_watch_stream_advance() has something to do. */
ZklTime
etcd_watch_stream_next(const Etcd *etcd)
{
	return etcd->watch_failures > 0 ? Min(due_at(etcd), etcd->watch_poll_at) : due_at(etcd);
}

/* Process what has arrived, if there is a connection. */
void
etcd_watch_stream_receive(Etcd *etcd, ZklTime now)
{
	ZklEtcdHeard heard;

	if (etcd->watch_channel != NULL)
		zkl_etcd_channel_receive(etcd->watch_channel);
	while (etcd->watch_channel != NULL && zkl_etcd_channel_next(etcd->watch_channel, &heard))
	{
		if (heard.kind == ZKL_ETCD_HEARD_MESSAGE)
		{
			etcd->watch_heard_at = now;
			etcd->watch_probed_at = 0;
			etcd_watches_message(etcd, heard.bytes, heard.len);
		}
		else if (heard.kind == ZKL_ETCD_HEARD_READY &&
				 zkl_etcd_channel_stream(etcd->watch_channel, WATCH_METHOD, NULL))
		{
			etcd->watch_ready = true;
			etcd_watches_connected(etcd);
			probe(etcd, now);
		}
		else
			stream_failed(etcd, heard.text[0] != '\0' ? heard.text : "the member has closed their connection",
						  false, now);
		etcd_arena_reset(&etcd->arena);
	}
}

/* Queue a request on the stream. It is lost if the stream has ended. */
void
etcd_watch_stream_send(Etcd *etcd, const uint8_t *bytes, size_t len)
{
	if (etcd->watch_channel != NULL)
		(void) zkl_etcd_channel_stream_send(etcd->watch_channel, bytes, len);
}
