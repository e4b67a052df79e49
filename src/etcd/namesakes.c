/*-------------------------------------------------------------------------
 *
 * namesakes.c
 *	  Another server that has our name.
 *
 * zklock.server_name is what people read of a holder, so two servers with one name send
 * them to the wrong one. A copy of a data directory has the name of its original, a standby
 * that of its primary.
 *
 * A heartbeat reads our member key. It reads the keys beside it as well, which are those of
 * our name, and that is no request more. One that is there may be that of our own session
 * before a restart; it goes with its lease, whose time it says. A new leader gives each
 * lease its whole time again, and so does this.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "etcd/internal.h"

/* Servers whose names begin with ours and a dash are in the way: they are read too. */
#define KEYS_MAX	16

static void
members_prefix(const Etcd *etcd, char prefix[KEY_SIZE])
{
	snprintf(prefix, KEY_SIZE, "%s/.zklock/%s-", etcd->target.root, etcd->target.server_name);
}

/* One more part of a heartbeat. */
void
etcd_namesakes_read(Etcd *etcd, EtcdTxn *txn)
{
	char		prefix[KEY_SIZE];
	EtcdRange  *range;

	members_prefix(etcd, prefix);
	range = etcd_get_all(&etcd->arena, txn, ETCD_THEN, prefix);
	range->limit = KEYS_MAX;
	range->serializable = ZKL_ETCD_BROKEN(RANGE);
}

/* The session of a key of our name; 0 if it has another one. */
static int64_t
session_of(const Etcd *etcd, const EtcdKv *kv)
{
	char		prefix[KEY_SIZE];
	char		key[KEY_SIZE];
	size_t		behind;

	members_prefix(etcd, prefix);
	behind = strlen(prefix) - strlen(etcd->target.server_name) - 1;
	if (kv->key.len < behind || kv->key.len >= sizeof(key))
		return 0;
	memcpy(key, kv->key.data, kv->key.len);
	key[kv->key.len] = '\0';
	return zkl_member_session(key + behind, etcd->target.server_name);
}

/* How long may a key be there that nobody keeps? */
static ZklTime
patience(const Etcd *etcd, const EtcdKv *kv)
{
	ZklNodeData data;

	(void) zkl_nodedata_read((const char *) kv->value.data, kv->value.len, &data);
	return 2 * Max(ZKL_MS((ZklTime) data.timeout), etcd->lease.timeout);
}

/* Of several the one that is known already is looked at, then the one under suspicion. */
static int
rank(const Etcd *etcd, int64_t session)
{
	return session == 0 ? 0 : session == etcd->survivor->namesake ? 3 : session == etcd->suspected ? 2 : 1;
}

/* What that part of the answer was, in this term of the leader. */
void
etcd_namesakes_seen(Etcd *etcd, const EtcdRangeResponse *range, uint64_t term, ZklTime now)
{
	const EtcdKv *other = NULL;
	int64_t		suspected = 0;

	for (size_t i = 0; range != NULL && i < range->n_kvs; i++)
	{
		int64_t		session = session_of(etcd, range->kvs[i]);

		if (session != etcd->session && rank(etcd, session) > rank(etcd, suspected))
		{
			other = range->kvs[i];
			suspected = session;
		}
	}
	if (other != NULL && suspected == etcd->survivor->namesake)
		return;
	etcd->survivor->namesake = 0;
	if (suspected != etcd->suspected || term != etcd->suspected_term)
	{
		etcd->suspected = suspected;
		etcd->suspected_since = now;
		etcd->suspected_term = term;
	}
	if (other != NULL && now - etcd->suspected_since >= patience(etcd, other))
		etcd->survivor->namesake = suspected;
}
