/*-------------------------------------------------------------------------
 *
 * handover.c
 *	  Passing a lock to a waiter on another server in one round trip.
 *
 * A waiter normally reads the queue after its predecessor's deletion, because etcd can lose events:
 * a silent watch does not prove that the waiter's own key still exists. A handover replaces that read.
 * The releasing transaction also rewrites the next key, unchanged. The waiter is first if:
 *
 * 1. its latest read, which was complete and on this connection, showed exactly one key ahead;
 * 2. one watch response has that key's deletion and a put of the waiter's key at the same revision,
 *	  which is later than the read; and
 * 3. the put shows the waiter's create_revision and the lease that the heartbeats prove.
 *
 * No key can get ahead of an existing one. So the waiter's key existed and was first at that revision,
 * which is all that a read proves. The rule trusts neither the releasing server nor the absence of an
 * event. A lost event brings the read back, and a late one equals a late answer.
 *
 * The put compares the key's create_revision and changes neither its value nor its lease. It is
 * therefore harmless when it is executed late, and needs no fence.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "etcd/internal.h"

/* Is this the key with that last part in the slot's queue? */
bool
etcd_is_key(const Etcd *etcd, const Slot *slot, const EtcdKv *kv, const char *node)
{
	char		key[KEY_SIZE + ZKL_NODE_SIZE];

	etcd_queue_key(etcd, slot->want.name, node, key);
	return kv->key.len == strlen(key) && memcmp(kv->key.data, key, kv->key.len) == 0;
}

/*
 * Should the slot watch the whole queue instead of its own key? The holder does, to learn who is next.
 * So does the next waiter, to get both events of a handover in one response. Readers do not, because
 * each would receive the events of all others.
 */
bool
etcd_handover_watches_queue(const Slot *slot)
{
	if (slot->want.mode != ZKL_MODE_EXCLUSIVE && slot->want.mode != ZKL_MODE_WRITE)
		return false;
	return slot->queue.state == ZKL_ETCD_GRANTED || (slot->queue.pred_is_only && slot->behind == -1);
}

/* Take an event of another key in the queue. The slot remembers the first key behind its own. */
void
etcd_handover_note(const Etcd *etcd, Slot *slot, const EtcdWatchEvent *event)
{
	const EtcdKv *kv = event->kv;
	char		prefix[KEY_SIZE];
	size_t		skip;

	etcd_prefix(etcd, slot->want.name, prefix);
	skip = strlen(prefix);
	if (event->type == ZKLOCK__ETCD__EVENT__EVENT_TYPE__DELETE)
	{
		if (etcd_is_key(etcd, slot, kv, slot->next))
			slot->next_created = 0;
	}
	else if (slot->next_created == 0 && kv->create_revision > slot->queue.created && kv->key.len > skip)
	{
		snprintf(slot->next, sizeof(slot->next), "%.*s", (int) (kv->key.len - skip), kv->key.data + skip);
		slot->next_created = kv->create_revision;
	}
}

/*
 * Add the put to the transaction that deletes the slot's key, and return whether there is one. Only the
 * first attempt has it, because etcd can refuse a put where it accepts a deletion.
 *
 * Another client's key is never rewritten. Nor is one of this server, which the same batch may delete.
 */
bool
etcd_handover_add(Etcd *etcd, EtcdTxn *txn, Slot *slot)
{
	int			place;
	int64_t		created = slot->next_created;
	int64_t		session = created != 0 ? etcd_session_of(slot->next, &place) : 0;
	char		key[KEY_SIZE + ZKL_NODE_SIZE];
	EtcdTxn    *nested;
	EtcdPut    *put;

	slot->next_created = 0;
	if (session == 0 || session == etcd->session || !slot->queue.first || slot->handed_over || etcd->conn.status.full)
		return false;
	slot->handed_over = true;
	etcd_queue_key(etcd, slot->want.name, slot->next, key);
	nested = etcd_nested(&etcd->arena, txn, ETCD_THEN);
	etcd_compare(&etcd->arena, nested, ETCD_CREATED, key, created);
	put = etcd_put(&etcd->arena, nested, ETCD_THEN, key);
	put->ignore_value = put->ignore_lease = true;
	return true;
}

/* Is it a put of the slot's own key at this revision, on the current lease? */
static bool
proves_own_key(const Etcd *etcd, const Slot *slot, const EtcdWatchEvent *event, int64_t revision)
{
	const EtcdKv *kv = event->kv;

	return kv != NULL && event->type == ZKLOCK__ETCD__EVENT__EVENT_TYPE__PUT && kv->mod_revision == revision &&
		kv->create_revision == slot->queue.created && kv->lease == etcd->lease.lease.id &&
		etcd_is_key(etcd, slot, kv, slot->want.saved->contender);
}

/*
 * Grant the lock if the events of one response contain a handover to this slot. The caller has
 * processed all of them, because a later one may have deleted the slot's key.
 */
void
etcd_handover_take(Etcd *etcd, int i, EtcdWatchEvent *const *events, size_t nevents)
{
	Slot	   *slot = &etcd->slots[i];

	/*
	 * The grant discards a read that is under way, so it must be possible
	 * now.
	 */
	if (!zkl_etcd_queue_waits(&slot->queue) || !etcd_may_grant(etcd, slot->place, zkl_now()))
		return;
	for (size_t k = 0; k < nevents; k++)
	{
		const EtcdKv *gone = events[k]->kv;

		if (gone != NULL && events[k]->type == ZKLOCK__ETCD__EVENT__EVENT_TYPE__DELETE &&
			etcd_is_key(etcd, slot, gone, slot->queue.pred) &&
			(ZKL_ETCD_BROKEN(PUT) ||
			 (k + 1 < nevents && proves_own_key(etcd, slot, events[k + 1], gone->mod_revision))) &&
			zkl_etcd_queue_handed_over(&slot->queue, gone->mod_revision))
		{
			etcd_tell(etcd, i);
			return;
		}
	}
}
