/*-------------------------------------------------------------------------
 *
 * calls.c
 *	  The session's use of the connection.
 *
 * A Call is a request of the connection, together with what the session's handler needs to know.
 * This file also receives the connection's events, and drives the connection for watches beside it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/internal.h"

static void
on_link_event(Etcd *etcd, LinkEvent event, ZklTime now)
{
	switch (event)
	{
		case LINK_EVENT_CONNECTED:
			etcd->watch_retry_at = now;
			etcd->connected_at = now;
			/* each member has its own limits */
			etcd->batch_max = BATCH_MAX;
			etcd_session_connected(etcd);
			etcd_contenders_forget_reads(etcd);
			break;
		case LINK_EVENT_LOGGED_IN:
			/* a stream keeps the token that it began with */
			etcd_watch_stream_close(etcd);
			etcd->watch_retry_at = now;
			break;
		case LINK_EVENT_CLOSED:
			etcd_watch_stream_close(etcd);
			etcd->watch_failures = 0;
			etcd_trouble(&etcd->reporter, ZKL_TROUBLE_WATCHES, "");
			break;
		case LINK_EVENT_DISCONNECTED:
			/* the next member can pass before its connection is ready */
			if (!etcd_check_has_passed(&etcd->conn))
				etcd_contenders_forget_reads(etcd);
			etcd_questions_disconnected(etcd);
			etcd_session_disconnected(etcd, now);
			break;
	}
}

static SessionState
session_state(const Etcd *etcd)
{
	SessionState state = {
		.began = etcd->began,
		.deadline = etcd->lease.deadline,
		.cluster_id = etcd->lease.cluster_id,
		.revision = etcd->lease.revision,
		.nkeys = etcd->target.nslots - etcd->nfree_places
	};

	return state;
}

/* Set up the connection. The caller has attached to the session. */
void
etcd_calls_init(Etcd *etcd, ZklTime now)
{
	Connection *conn = &etcd->conn;

	conn->owner = etcd;
	conn->notify = on_link_event;
	conn->session_state = session_state;
	conn->target = &etcd->target;
	conn->reporter = &etcd->reporter;
	conn->timeout = etcd->lease.timeout;
	conn->stall = zkl_etcd_lease_stall(etcd->lease.timeout);
	conn->choice = &etcd->survivor->choice;
	conn->addresses = &etcd->survivor->addresses;
	etcd_connection_init(conn, now);
}

/* Returns the time limit of the lease's step and of the writes in flight, or INT64_MAX. */
static ZklTime
answer_by(const Etcd *etcd)
{
	ZklTime		until = etcd_writes_until(etcd);

	return etcd->lease.step.kind != ZKL_ETCD_NONE ? Min(until, etcd->lease.sent + etcd->conn.stall) : until;
}

static bool
may_watch(const Etcd *etcd)
{
	return etcd->conn.link == LINK_CONNECTED && !etcd->conn.auth.authenticating;
}

/* Do what is due for both connections. */
void
etcd_calls_advance(Etcd *etcd, ZklTime now)
{
	bool		had_passed = etcd_check_has_passed(&etcd->conn);

	etcd_connection_advance(&etcd->conn, answer_by(etcd), now);
	if (!had_passed && etcd_check_has_passed(&etcd->conn))
		etcd_contenders_settle(etcd);
	if (may_watch(etcd))
		etcd_watch_stream_advance(etcd, now);
}

/* Returns when etcd_calls_advance() has something to do. */
ZklTime
etcd_calls_next(const Etcd *etcd, ZklTime now)
{
	ZklTime		at = etcd_connection_next(&etcd->conn, answer_by(etcd), now);

	return may_watch(etcd) ? Min(at, etcd_watch_stream_next(etcd)) : at;
}

/* Process what has arrived on both connections. */
void
etcd_receive(Etcd *etcd)
{
	etcd_connection_receive(&etcd->conn);
	etcd_watch_stream_receive(etcd, zkl_now());
}

/* Send what is queued on both connections. */
void
etcd_calls_flush(Etcd *etcd)
{
	etcd_connection_flush(&etcd->conn);
	if (etcd->watch_channel != NULL)
		zkl_etcd_channel_flush(etcd->watch_channel);
}

static void
on_response(Connection *conn, Request *request, const Answer *answer, ZklTime now)
{
	Call	   *call = (Call *) request;

	call->answered(conn->owner, call, answer, now);
	etcd_arena_reset(&conn->owner->arena);
}

/* Returns a call that the caller either sends or frees. */
Call *
etcd_call_new(Etcd *etcd, Answered answered)
{
	Call	   *call = (Call *) etcd_request_new(&etcd->conn, on_response, sizeof(Call));

	call->answered = answered;
	return call;
}

/* Free a call that was not sent. */
void
etcd_call_free(Call *call)
{
	etcd_request_free(&call->request);
}

/* Send a call, and empty the arena. The handler runs once, and never before this returns. */
void
etcd_call(Etcd *etcd, Call *call, const char *method, const ProtobufCMessage * request, ZklTime now)
{
	call->sent = now;
	call->floor = etcd->lease.revision;
	call->term = etcd->lease.term;
	etcd_request_send(&etcd->conn, &call->request, method, request, now);
	etcd_arena_reset(&etcd->arena);
}

/* The same for a transaction. */
void
etcd_call_txn(Etcd *etcd, Call *call, const EtcdTxn *txn, ZklTime now)
{
	etcd_call(etcd, call, TXN_METHOD, &txn->base, now);
}
