/*-------------------------------------------------------------------------
 *
 * identity.c
 *	  The cluster of one address of zklock.hosts: its cluster ID, and its tag.
 *
 * The query for the cluster ID is a request for a watch. Its response has the ID even if the
 * watch is refused, so it needs no login and no leader. Status and MemberList need a login in
 * newer versions. A learner refuses the stream, and has no vote.
 *
 * The ID is a hash of the initial peer URLs and the cluster token. Separate clusters share it if
 * they were configured alike, as etcds with default settings are, or if one was split off with
 * --force-new-cluster. Member IDs and member lists can be equal too. Only shared data proves that
 * two addresses belong to one cluster.
 *
 * So each address requests the same random lease, with a TTL of its own. In each cluster the
 * first request succeeds. The other addresses then read which TTL was granted. That is the tag:
 * within a survey, two addresses have the same one exactly if they are in the same cluster. The
 * lease has no keys, needs no permission, creates no revision, and expires by itself. An address
 * has no tag if its cluster has no leader, is full, or refuses the login.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/identity.h"

#include <string.h>

#define LEASE_READ		"/etcdserverpb.Lease/LeaseTimeToLive"

/* etcd raises a TTL to 1.5 election timeouts, which are at most 75 s. */
#define TTL_MIN			80

/* Ask the member on a channel that is ready. Returns false if the channel does not take the request. */
bool
etcd_survey_ask(Connection *conn, ZklEtcdChannel *channel)
{
	Zklock__Etcd__WatchRequest request = ZKLOCK__ETCD__WATCH_REQUEST__INIT;
	Zklock__Etcd__WatchCreateRequest create = ZKLOCK__ETCD__WATCH_CREATE_REQUEST__INIT;
	char		key[ROOT_KEY_SIZE];
	uint8_t    *bytes;

	etcd_root_key(conn, key);
	create.key = etcd_bytes(&conn->arena, key);
	request.request_union_case = ZKLOCK__ETCD__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
	request.create_request = &create;
	bytes = etcd_arena_alloc(&conn->arena, zklock__etcd__watch_request__get_packed_size(&request));
	return zkl_etcd_channel_local_stream(channel, WATCH_METHOD) &&
		zkl_etcd_channel_stream_send(channel, bytes, zklock__etcd__watch_request__pack(&request, bytes));
}

/* Returns the cluster id in the answer to etcd_survey_ask(), or 0 if "heard" is no such answer. */
uint64_t
etcd_survey_read(Connection *conn, const ZklEtcdHeard *heard)
{
	Zklock__Etcd__WatchResponse *response = NULL;

	if (heard->kind == ZKL_ETCD_HEARD_MESSAGE)
		response = zklock__etcd__watch_response__unpack(&conn->arena.allocator, heard->len, heard->bytes);
	return response != NULL && response->header != NULL ? response->header->cluster_id : 0;
}

/* Close the connection. What is not known by now stays unknown. */
void
etcd_identity_close(Identity *identity)
{
	zkl_etcd_channel_free(identity->channel);
	identity->channel = NULL;
	identity->step = IDENTITY_DONE;
}

/* Connect and query the cluster ID. The caller has set "address" and "member". */
void
etcd_identity_start(Connection *conn, Identity *identity)
{
	char		error[ZKL_ETCD_TEXT_SIZE];

	identity->channel = etcd_open_channel(conn, identity->member, identity->address, error, sizeof(error));
	identity->step = identity->channel != NULL ? IDENTITY_CLUSTER : IDENTITY_DONE;
}

static void
send_request(Connection *conn, Identity *identity, IdentityStep step, const char *method, const ProtobufCMessage * request)
{
	size_t		len = protobuf_c_message_get_packed_size(request);
	uint8_t    *bytes = etcd_arena_alloc(&conn->arena, len);

	protobuf_c_message_pack(request, bytes);
	identity->step = step;
	if (zkl_etcd_channel_call(identity->channel, method, bytes, len, NULL))
		zkl_etcd_channel_flush(identity->channel);
	else
		etcd_identity_close(identity);
	/* it may hold a password */
	explicit_bzero(bytes, len);
}

static void
send_grant(Connection *conn, Identity *identity)
{
	Zklock__Etcd__LeaseGrantRequest request = ZKLOCK__ETCD__LEASE_GRANT_REQUEST__INIT;

	request.id = identity->lease;
	request.ttl = identity->ttl;
	send_request(conn, identity, IDENTITY_GRANT, LEASE_GRANT, &request.base);
}

static void
send_read(Connection *conn, Identity *identity)
{
	Zklock__Etcd__LeaseTimeToLiveRequest request = ZKLOCK__ETCD__LEASE_TIME_TO_LIVE_REQUEST__INIT;

	request.id = identity->lease;
	send_request(conn, identity, IDENTITY_READ, LEASE_READ, &request.base);
}

/* A login is expensive, and only versions from 3.4.42, 3.5.28 and 3.6.9 on demand one for leases. */
static void
send_login(Connection *conn, Identity *identity)
{
	Zklock__Etcd__AuthenticateRequest request = ZKLOCK__ETCD__AUTHENTICATE_REQUEST__INIT;
	char		line[ZKL_CREDENTIALS_SIZE];

	if (identity->tried_login || conn->target->credentials_file[0] == '\0' ||
		etcd_login_request(conn, line, &request) != NULL)
	{
		etcd_identity_close(identity);
		return;
	}
	identity->tried_login = true;
	send_request(conn, identity, IDENTITY_LOGIN, AUTHENTICATE, &request.base);
	explicit_bzero(line, sizeof(line));
}

/*
 * Query the tag of an address that is idle. "lease" is the same for all addresses of the survey,
 * and "number" differs. The lease outlasts the queries, which take less than T.
 */
void
etcd_identity_query_tag(Connection *conn, Identity *identity, int64_t lease, int number)
{
	assert(identity->step == IDENTITY_IDLE);
	identity->lease = lease;
	identity->ttl = TTL_MIN + conn->timeout / ZKL_MS(1000) + number;
	send_grant(conn, identity);
}

static void
on_login(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	Zklock__Etcd__AuthenticateResponse *response =
		zklock__etcd__authenticate_response__unpack(&conn->arena.allocator, heard->len, heard->bytes);

	if (response != NULL && zkl_etcd_channel_set_token(identity->channel, response->token))
		send_grant(conn, identity);
	else
		etcd_identity_close(identity);
}

static void
on_read(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	Zklock__Etcd__LeaseTimeToLiveResponse *response =
		zklock__etcd__lease_time_to_live_response__unpack(&conn->arena.allocator, heard->len, heard->bytes);

	/* it is 0 if there is no such lease */
	if (response != NULL && response->grantedttl > 0)
		identity->tag = (uint64_t) response->grantedttl;
	etcd_identity_close(identity);
}

static void
on_response(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	bool		done = heard->outcome == ZKL_ETCD_DONE;

	if (zkl_etcd_wants_token(heard->code, heard->text))
		send_login(conn, identity);
	else if (done && identity->step == IDENTITY_LOGIN)
		on_login(conn, identity, heard);
	else if (done && identity->step == IDENTITY_READ)
		on_read(conn, identity, heard);
	else if (done)
	{
		identity->tag = (uint64_t) identity->ttl;
		etcd_identity_close(identity);
	}
	else if (identity->step == IDENTITY_GRANT)
		send_read(conn, identity);	/* usually: the lease exists already */
	else
		etcd_identity_close(identity);
}

static void
on_cluster(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	if (heard->kind != ZKL_ETCD_HEARD_READY || !etcd_survey_ask(conn, identity->channel))
	{
		identity->cluster = etcd_survey_read(conn, heard);
		if (identity->cluster == 0)
		{
			etcd_identity_close(identity);
			return;
		}
		zkl_etcd_channel_stream_cancel(identity->channel);
		identity->step = IDENTITY_IDLE;
	}
	zkl_etcd_channel_flush(identity->channel);
}

/* Process what has arrived, if there is a connection. */
void
etcd_identity_receive(Connection *conn, Identity *identity)
{
	ZklEtcdHeard heard;

	if (identity->channel != NULL)
		zkl_etcd_channel_receive(identity->channel);
	while (identity->channel != NULL && zkl_etcd_channel_next(identity->channel, &heard))
	{
		if (identity->step == IDENTITY_CLUSTER)
			on_cluster(conn, identity, &heard);
		else if (heard.kind == ZKL_ETCD_HEARD_ANSWER)
			on_response(conn, identity, &heard);
		else if (heard.kind == ZKL_ETCD_HEARD_BROKEN)
			etcd_identity_close(identity);
	}
}
