/*-------------------------------------------------------------------------
 *
 * orphans.c
 *	  Find and delete keys on the session's lease that no request owns.
 *
 * An orphan is a contender key with this session's name for which there is no slot. Heartbeats keep
 * it alive, so it would block its lock until the lease is replaced. Orphans appear when a restored
 * snapshot brings back a deleted key, or when a write is executed although its answer denies it.
 *
 * A sweep runs every T/2 and has three steps. The last two are repeated for each batch of keys.
 *
 * 1. List the keys of the lease. Those without a slot are candidates. The list is not linearizable,
 *	  so most candidates are keys that were deleted a moment ago.
 * 2. Read the candidates to get their create_revision.
 * 3. Delete each key that still has no slot, on condition that its create_revision is unchanged.
 *
 * This never deletes a request's key. A slot has its key's name from before the creation is sent
 * until the key is known to be gone, so a key that exists in step 2 and has no slot afterwards belongs
 * to no earlier request. A later request creates a key with a higher create_revision, and does not
 * adopt the orphan (see queue.h).
 *
 * A request that has ended without learning the outcome of its creation counts as no slot. It
 * looks for its key only after the fence has moved, which is impossible while the database is full.
 *
 * Keys on an earlier lease need no sweep, because that lease is not renewed. After an error the sweep
 * ends, and the next one starts from the beginning.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "etcd/internal.h"

#define LEASE_TIME_TO_LIVE	"/etcdserverpb.Lease/LeaseTimeToLive"

static void on_listed(Etcd *etcd, Call *call, const Answer *answer, ZklTime now);
static void on_read(Etcd *etcd, Call *call, const Answer *answer, ZklTime now);
static void on_deleted(Etcd *etcd, Call *call, const Answer *answer, ZklTime now);

/*
 * If the key has the form <root>/<lock>//<contender>, return its contender and copy its lock to
 * "lock". Otherwise return NULL.
 */
static const char *
split_key(const Etcd *etcd, const char *key, char lock[KEY_SIZE])
{
	size_t		root_len = strlen(etcd->target.root);
	const char *name;
	const char *end;

	if (strncmp(key, etcd->target.root, root_len) != 0 || key[root_len] != '/')
		return NULL;
	name = key + root_len + 1;
	end = strstr(name, "//");
	if (end == NULL)
		return NULL;
	snprintf(lock, KEY_SIZE, "%.*s", (int) (end - name), name);
	return end + 2;
}

/* Has the only request with this place ended while the outcome of its creation is unknown? */
static bool
is_abandoned(const Etcd *etcd, int place)
{
	const int  *users = etcd->places[place].users;
	const ZklEtcdQueue *queue = &etcd_user_of(etcd, place)->queue;

	return (users[0] == -1 || users[1] == -1) && queue->state == ZKL_ETCD_LEAVING &&
		zkl_etcd_queue_seeks_key(queue);
}

/* Is this the name of a contender of the current session that no slot is using? */
static bool
is_unowned(const Etcd *etcd, const char *key)
{
	char		lock[KEY_SIZE];
	const char *contender = split_key(etcd, key, lock);
	int			place = contender != NULL ? etcd_place_of(etcd, contender) : -1;
	const Slot *user;

	if (place < 0)
		return false;
	user = etcd_user_of(etcd, place);
	return user == NULL || strcmp(user->want.name, lock) != 0 || is_abandoned(etcd, place);
}

static void
end_sweep(Sweep *sweep)
{
	for (int i = 0; i < sweep->nkeys; i++)
		free(sweep->keys[i]);
	free(sweep->keys);
	*sweep = (Sweep)
	{
		.due = sweep->due
	};
}

/* Step 1. Called once a second. */
void
etcd_sweep_if_due(Etcd *etcd, ZklTime now)
{
	Zklock__Etcd__LeaseTimeToLiveRequest request = ZKLOCK__ETCD__LEASE_TIME_TO_LIVE_REQUEST__INIT;
	Call	   *call;

	if (etcd->sweep.running || now < etcd->sweep.due || etcd->conn.link != LINK_CONNECTED ||
		!etcd->began || etcd->lease.lease.id == 0)
		return;
	etcd->sweep.running = true;
	etcd->sweep.due = now + etcd->lease.timeout / 2;
	request.id = etcd->lease.lease.id;
	request.keys = true;
	call = etcd_call_new(etcd, on_listed);
	/* a leader answers this without a quorum */
	call->request.local = true;
	etcd_call(etcd, call, LEASE_TIME_TO_LIVE, &request.base, now);
}

/* Step 2 for the candidates from "ndone" on. Ends the sweep if there are none. */
static void
read_batch(Etcd *etcd, ZklTime now)
{
	Sweep	   *sweep = &etcd->sweep;
	EtcdTxn    *txn;

	sweep->nbatch = Min(sweep->nkeys - sweep->ndone, etcd->batch_max);
	if (sweep->nbatch == 0 || etcd->conn.link != LINK_CONNECTED)
	{
		end_sweep(sweep);
		return;
	}
	txn = etcd_txn_new(&etcd->arena);
	for (int i = 0; i < sweep->nbatch; i++)
		etcd_get(&etcd->arena, txn, ETCD_THEN, sweep->keys[sweep->ndone + i])->keys_only = true;
	etcd_call_txn(etcd, etcd_call_new(etcd, on_read), txn, now);
}

static void
next_batch(Etcd *etcd, ZklTime now)
{
	etcd->sweep.ndone += etcd->sweep.nbatch;
	read_batch(etcd, now);
}

static void
add_if_candidate(Etcd *etcd, ProtobufCBinaryData bytes)
{
	char		key[KEY_SIZE];
	char	   *copy;

	if (bytes.len == 0 || bytes.len >= sizeof(key) || memchr(bytes.data, '\0', bytes.len) != NULL)
		return;
	memcpy(key, bytes.data, bytes.len);
	key[bytes.len] = '\0';
	if (!is_unowned(etcd, key))
		return;
	copy = etcd_alloc(&etcd->reporter, bytes.len + 1);
	memcpy(copy, key, bytes.len + 1);
	etcd->sweep.keys[etcd->sweep.nkeys++] = copy;
}

static void
on_listed(Etcd *etcd, Call *call, const Answer *answer, ZklTime now)
{
	Zklock__Etcd__LeaseTimeToLiveResponse *listed = NULL;

	(void) call;
	if (answer->outcome == ZKL_ETCD_DONE)
		listed = zklock__etcd__lease_time_to_live_response__unpack(&etcd->arena.allocator, answer->len, answer->bytes);
	if (listed == NULL || listed->n_keys == 0)
	{
		end_sweep(&etcd->sweep);
		return;
	}
	etcd->sweep.keys = etcd_alloc(&etcd->reporter, listed->n_keys * sizeof(char *));
	for (size_t i = 0; i < listed->n_keys; i++)
		add_if_candidate(etcd, listed->keys[i]);
	read_batch(etcd, now);
}

/*
 * Unpack the answer to a transaction for "nitems" keys. If there is none, repeat the batch in a
 * smaller size or end the sweep, and return NULL.
 */
static const EtcdTxnResponse *
unpack_batch(Etcd *etcd, const Answer *answer, int nitems, ZklTime now)
{
	const EtcdTxnResponse *txn = NULL;

	if (answer->outcome == ZKL_ETCD_DONE)
		txn = etcd_txn_unpack(&etcd->arena, answer->bytes, answer->len);
	if (txn != NULL)
		zkl_etcd_lease_showed(&etcd->lease, txn->header->revision);
	else if (etcd_shrink_batches(etcd, answer, nitems))
		read_batch(etcd, now);
	else
		end_sweep(&etcd->sweep);
	return txn;
}

/* Step 3. */
static void
on_read(Etcd *etcd, Call *call, const Answer *answer, ZklTime now)
{
	Sweep	   *sweep = &etcd->sweep;
	const EtcdTxnResponse *found = unpack_batch(etcd, answer, sweep->nbatch, now);
	EtcdTxn    *txn;

	(void) call;
	if (found == NULL)
		return;
	txn = etcd_txn_new(&etcd->arena);
	sweep->ndeleting = 0;
	for (int i = 0; i < sweep->nbatch; i++)
	{
		const char *key = sweep->keys[sweep->ndone + i];
		const EtcdKv *kv = etcd_only_kv(etcd_part_range(found, i));
		EtcdTxn    *nested;

		if (kv == NULL || !is_unowned(etcd, key))
			continue;
		nested = etcd_nested(&etcd->arena, txn, ETCD_THEN);
		etcd_compare(&etcd->arena, nested, ETCD_CREATED, key, kv->create_revision);
		etcd_delete(&etcd->arena, nested, ETCD_THEN, etcd_bytes(&etcd->arena, key));
		sweep->deleting[sweep->ndeleting++] = key;
	}
	if (sweep->ndeleting > 0)
		etcd_call_txn(etcd, etcd_call_new(etcd, on_deleted), txn, now);
	else
		next_batch(etcd, now);
}

static void
log_removal(Etcd *etcd, const char *key)
{
	char		lock[KEY_SIZE];
	const char *contender = split_key(etcd, key, lock);

	assert(contender != NULL);
	/* another client can put any bytes on our lease */
	etcd_log(&etcd->reporter, "The key was on this server's lease, but no request owned it.",
			 "zklock: removed orphaned etcd key \"%s\" of lock \"%s\"", contender,
			 zkl_is_queue_name(lock, strlen(lock)) ? lock : "?");
}

static void
on_deleted(Etcd *etcd, Call *call, const Answer *answer, ZklTime now)
{
	Sweep	   *sweep = &etcd->sweep;
	const EtcdTxnResponse *txn = unpack_batch(etcd, answer, sweep->ndeleting, now);

	(void) call;
	if (txn == NULL)
		return;
	for (int i = 0; i < sweep->ndeleting; i++)
	{
		const EtcdTxnResponse *nested = etcd_part_txn(txn, i);

		if (nested != NULL && nested->succeeded)
			log_removal(etcd, sweep->deleting[i]);
	}
	next_batch(etcd, now);
}
