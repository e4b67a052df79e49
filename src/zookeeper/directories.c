/*-------------------------------------------------------------------------
 *
 * directories.c
 *	  What the worker knows of the directories of locks.
 *
 * A directory is known once a contender was created in it. Only requests for known directories go into a
 * batch, because a missing one would fail the whole batch.
 *
 * A parent is growing if the latest attempt to create a directory in it has succeeded. It then exists, and
 * the next unknown name in it is probably new too.
 *
 * Both are only hints. A wrong one costs a refused write or a round trip, and is then forgotten.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/internal.h"

/* By default, ZooKeeper removes empty directories once a minute, and their parents a minute later. */
#define RECENT_TICKS	60

static bool
is_recent(const Zk *zk, const Sighting *sighting, uint64_t hash)
{
	return sighting->hash == hash && zk->ticks - sighting->tick < RECENT_TICKS;
}

static void
note(const Zk *zk, Sighting *sighting, uint64_t hash, bool is_seen)
{
	if (is_seen)
	{
		sighting->hash = hash;
		sighting->tick = zk->ticks;
	}
	else if (sighting->hash == hash)
		sighting->hash = 0;
}

/* Take the reply to the creation of the slot's contender. */
void
zk_dir_note(Zk *zk, const Slot *slot, int rc)
{
	if (rc == ZKL_RC_OK || rc == ZKL_RC_NONODE)
		note(zk, &zk->known_dirs[slot->dir_hash % KNOWN_DIRS], slot->dir_hash, rc == ZKL_RC_OK);
}

/* Take the reply to the creation of the slot's directory. */
void
zk_parent_note(Zk *zk, const Slot *slot, int rc)
{
	note(zk, &zk->growing_parents[slot->parent_hash % GROWING_PARENTS], slot->parent_hash, rc == ZKL_RC_OK);
}

/* May the slot's request go into a batch? */
bool
zk_dir_is_known(const Zk *zk, const Slot *slot)
{
	return zk->known_dirs[slot->dir_hash % KNOWN_DIRS].hash == slot->dir_hash;
}

/* May the slot's directory be created without its parents? */
bool
zk_parent_is_growing(const Zk *zk, const Slot *slot)
{
	return is_recent(zk, &zk->growing_parents[slot->parent_hash % GROWING_PARENTS], slot->parent_hash);
}

/* Should the directory be created together with the contender? Last night's names are new again. */
bool
zk_dir_seems_new(const Zk *zk, const Slot *slot)
{
	return zk_parent_is_growing(zk, slot) &&
		!is_recent(zk, &zk->known_dirs[slot->dir_hash % KNOWN_DIRS], slot->dir_hash);
}
