/*-------------------------------------------------------------------------
 *
 * identity.c
 *	  The cluster of one address of zklock.hosts: its cluster ID, its tag, and its checksum.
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
 * So one address requests a random lease, with a TTL of its own, and the others then read which TTL
 * was granted. An address that finds no lease requests it too. In each cluster, only the first
 * request succeeds. The granted TTL is the tag: within a survey, two addresses have the same one
 * exactly if they are in the same cluster. No request fails in a healthy cluster, which matters
 * because etcd's alert rules count failed requests. The lease needs no permission, and expires by
 * itself. An address has no tag if its cluster has no leader, is full, or refuses the login.
 *
 * An address with a tag then creates the "check key" on that lease, unless the key exists. A Txn
 * with a put goes through the log whichever branch it takes, so members with the same data report
 * the same create_revision for that key, however far one of them lags.
 *
 * That number is not enough. A member that is one revision ahead draws level when a session's
 * write takes effect only on the others. So each address also lists the member keys and the
 * records of jobs, as they were at that revision.
 *
 * A member with other users can reject the writes of its peers. It then creates a check key of its
 * own, possibly with the same revision. So the key's value is the address that has created it.
 *
 * The checksum covers the key's revision and value, and the list. divergence.c acts on the
 * checksums. An address has none if the write or the read fails.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/identity.h"

#include <stdio.h>
#include <string.h>

#define LEASE_READ		"/etcdserverpb.Lease/LeaseTimeToLive"

/* etcd raises a TTL to 1.5 election timeouts, which are at most 75 s. */
#define TTL_MIN			80

/* The checksum covers at most so many keys of each range. */
#define RANGE_KEYS		500

/* The FNV-1a hash of no data. */
#define EMPTY_CHECKSUM	UINT64_C(14695981039346656037)

/* Room for <root>/.zklock/checks/<lease>. */
#define CHECK_KEY_SIZE	(ZKL_ROOT_MAX + 40)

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
send_request(Connection *conn, Identity *identity, IdentityStep step, const char *method,
			 const ProtobufCMessage * request)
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
	identity->tried_grant = true;
	send_request(conn, identity, IDENTITY_GRANT, LEASE_GRANT, &request.base);
}

static void
send_read(Connection *conn, Identity *identity)
{
	Zklock__Etcd__LeaseTimeToLiveRequest request = ZKLOCK__ETCD__LEASE_TIME_TO_LIVE_REQUEST__INIT;

	request.id = identity->lease;
	send_request(conn, identity, IDENTITY_READ, LEASE_READ, &request.base);
}

/* No release reads below .zklock/checks, and a role with permission on the root may write there. */
static void
send_write(Connection *conn, Identity *identity)
{
	EtcdTxn    *txn = etcd_txn_new(&conn->arena);
	EtcdPut    *put;
	char		key[CHECK_KEY_SIZE];

	snprintf(key, sizeof(key), "%s/.zklock/checks/%016" PRIx64, conn->target->root, (uint64_t) identity->lease);
	etcd_compare(&conn->arena, txn, ETCD_CREATED, key, 0);
	put = etcd_put(&conn->arena, txn, ETCD_THEN, key);
	put->lease = identity->lease;
	put->value = etcd_bytes(&conn->arena, identity->address);
	(void) etcd_get(&conn->arena, txn, ETCD_ELSE, key);
	send_request(conn, identity, IDENTITY_WRITE, TXN_METHOD, &txn->base);
}

/*
 * List the keys below .zklock, except the check keys. The folders of jobs and ticks each end a
 * range, so that their records do not displace member keys. A member may limit a Txn to four
 * operations. The write must not carry these reads: before 3.7, that can make members diverge.
 *
 * The reads are linearizable, although the member has applied that revision. It then drops a
 * request whose client has left before it reads any key. Up to 3.5.6, it could crash on one.
 */
static void
send_keys(Connection *conn, Identity *identity)
{
	static const char *const ranges[][2] = {
		{"/", "/checks/"}, {"/checks0", "/jobs0"}, {"/jobs0", "/ticks0"}, {"/ticks0", "0"}
	};
	EtcdTxn    *txn = etcd_txn_new(&conn->arena);

	for (size_t i = 0; i < sizeof(ranges) / sizeof(ranges[0]); i++)
	{
		EtcdRange  *range = etcd_get_own_keys(&conn->arena, txn, conn->target->root, ranges[i][0], ranges[i][1]);

		range->revision = identity->revision;
		range->limit = RANGE_KEYS;
	}
	send_request(conn, identity, IDENTITY_KEYS, TXN_METHOD, &txn->base);
}

/* Returns false if there are no credentials, or they were tried before. */
static bool
send_login(Connection *conn, Identity *identity)
{
	Zklock__Etcd__AuthenticateRequest request = ZKLOCK__ETCD__AUTHENTICATE_REQUEST__INIT;
	char		line[ZKL_CREDENTIALS_SIZE];

	if (identity->tried_login || conn->target->credentials_file[0] == '\0' ||
		etcd_login_request(conn, line, &request) != NULL)
		return false;
	identity->tried_login = true;
	identity->after_login = identity->step;
	/* Before 3.4.28, etcd refuses a login that carries an expired token. */
	(void) zkl_etcd_channel_set_token(identity->channel, NULL);
	send_request(conn, identity, IDENTITY_LOGIN, AUTHENTICATE, &request.base);
	explicit_bzero(line, sizeof(line));
	return true;
}

/*
 * Give an idle address a token in advance, if the session needs one. Returns true if a login has
 * begun, after which the address is idle again.
 *
 * A slow login is left until etcd demands it. Before 3.4.42, 3.5.28 and 3.6.9, the tag needs none.
 */
bool
etcd_identity_log_in(Connection *conn, Identity *identity)
{
	const char *token = conn->auth.survey_token != NULL ? conn->auth.survey_token : conn->auth.token;

	if (conn->auth.token == NULL)
		return false;
	if (identity->reuses_token && zkl_etcd_channel_set_token(identity->channel, token))
		return false;
	return etcd_login_is_quick(conn) && send_login(conn, identity);
}

/*
 * Query the tag and the checksum of an address that is idle. "lease" is the same for all addresses
 * of the survey, and "number" differs. Unless "grants" is set, the address first reads the lease.
 * The lease outlasts the queries, which take about T at most.
 */
void
etcd_identity_query_tag(Connection *conn, Identity *identity, int64_t lease, int number, bool grants)
{
	assert(identity->step == IDENTITY_IDLE);
	identity->lease = lease;
	identity->ttl = TTL_MIN + conn->timeout / ZKL_MS(1000) + number;
	if (grants)
		send_grant(conn, identity);
	else
		send_read(conn, identity);
}

static void
on_login(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	Zklock__Etcd__AuthenticateResponse *response = heard->outcome != ZKL_ETCD_DONE ? NULL :
		zklock__etcd__authenticate_response__unpack(&conn->arena.allocator, heard->len, heard->bytes);
	bool		has_token = response != NULL && zkl_etcd_channel_set_token(identity->channel, response->token);

	if (has_token && identity->reuses_token)
		etcd_set_survey_token(conn, response->token);
	if (identity->after_login == IDENTITY_IDLE)
		identity->step = IDENTITY_IDLE;
	else if (!has_token)
		etcd_identity_close(identity);
	else if (identity->after_login == IDENTITY_GRANT)
		send_grant(conn, identity);
	else if (identity->after_login == IDENTITY_READ)
		send_read(conn, identity);
	else
		send_write(conn, identity);
}

static void
on_read(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	Zklock__Etcd__LeaseTimeToLiveResponse *response =
		zklock__etcd__lease_time_to_live_response__unpack(&conn->arena.allocator, heard->len, heard->bytes);

	/* it is 0 if there is no such lease */
	if (response != NULL && response->grantedttl > 0)
	{
		identity->tag = (uint64_t) response->grantedttl;
		send_write(conn, identity);
	}
	else if (!identity->tried_grant)
		send_grant(conn, identity);
	else
		etcd_identity_close(identity);
}

/* Continue a 64-bit FNV-1a hash. */
static uint64_t
add_to_checksum(uint64_t sum, const void *data, size_t len)
{
	for (size_t i = 0; i < len; i++)
		sum = (sum ^ ((const uint8_t *) data)[i]) * UINT64_C(1099511628211);
	return sum;
}

static void
on_write(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	const EtcdTxnResponse *txn = etcd_txn_unpack(&conn->arena, heard->bytes, heard->len);
	const EtcdKv *kv = txn != NULL ? etcd_only_kv(etcd_part_range(txn, 0)) : NULL;

	identity->created = txn != NULL && txn->succeeded;
	if (identity->created)
	{
		identity->revision = txn->header->revision;
		identity->creator = add_to_checksum(EMPTY_CHECKSUM, identity->address, strlen(identity->address));
	}
	else if (kv != NULL)
	{
		identity->revision = kv->create_revision;
		identity->creator = add_to_checksum(EMPTY_CHECKSUM, kv->value.data, kv->value.len);
	}
	if (identity->revision > 0)
		send_keys(conn, identity);
	else
		etcd_identity_close(identity);
}

static void
on_keys(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	const EtcdTxnResponse *txn = etcd_txn_unpack(&conn->arena, heard->bytes, heard->len);
	uint64_t	sum = add_to_checksum(identity->creator, &identity->revision, sizeof(identity->revision));

	for (size_t i = 0; txn != NULL && i < txn->n_responses; i++)
	{
		const EtcdRangeResponse *range = etcd_part_range(txn, i);

		for (size_t k = 0; range != NULL && k < range->n_kvs; k++)
		{
			const EtcdKv *kv = range->kvs[k];

			sum = add_to_checksum(sum, kv->key.data, kv->key.len);
			sum = add_to_checksum(sum, &kv->create_revision, sizeof(kv->create_revision));
			sum = add_to_checksum(sum, &kv->mod_revision, sizeof(kv->mod_revision));
		}
	}
	if (txn != NULL)
		identity->checksum = Max(sum, 1);
	etcd_identity_close(identity);
}

static void
on_response(Connection *conn, Identity *identity, const ZklEtcdHeard *heard)
{
	bool		done = heard->outcome == ZKL_ETCD_DONE;

	if (identity->step == IDENTITY_LOGIN)
		on_login(conn, identity, heard);
	/* without a token, etcd takes the client certificate's name for the user */
	else if (zkl_etcd_wants_token(heard->code, heard->text) || zkl_etcd_is_denied(heard->code, heard->text))
	{
		if (!send_login(conn, identity))
			etcd_identity_close(identity);
	}
	else if (done && identity->step == IDENTITY_READ)
		on_read(conn, identity, heard);
	else if (done && identity->step == IDENTITY_WRITE)
		on_write(conn, identity, heard);
	else if (done && identity->step == IDENTITY_KEYS)
		on_keys(conn, identity, heard);
	else if (done)
	{
		identity->tag = (uint64_t) identity->ttl;
		send_write(conn, identity);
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
			identity->is_learner = zkl_etcd_is_learner(heard->text);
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
