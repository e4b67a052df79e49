/*-------------------------------------------------------------------------
 *
 * leftovers.c
 *	  Free the locks and connections of a command that has not reached its end.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "storage/lock.h"

#include "backend/guard/guard.h"
#include "backend/holds.h"
#include "backend/job/leftovers.h"
#include "backend/own_locks.h"

/* An element of ZklBelongings.holds. */
typedef struct Held
{
	char		name[ZKL_NAME_MAX + 1];
	ZklMode		mode;
	int64		token;
	int			backend_count;
} Held;

static bool
has_advisory_lock(void)
{
	const List *locks = zkl_own_locks();

	for (int i = 0; i < list_length(locks); i++)
	{
		const ZklOwnLock *lock = list_nth(locks, i);

		if (lock->tag.locktag_lockmethodid == USER_LOCKMETHOD)
			return true;
	}
	return false;
}

ZklBelongings
zkl_belongings_list(void)
{
	ZklBelongings list = {.is_taken = true, .has_advisory_lock = has_advisory_lock(), .dblinks = zkl_dblinks_list()};

	for (int i = 0; i < zkl_nholds; i++)
	{
		Held	   *held = palloc(sizeof(Held));

		strlcpy(held->name, zkl_holds[i].name, sizeof(held->name));
		held->mode = zkl_holds[i].mode;
		held->token = zkl_holds[i].token;
		held->backend_count = zkl_holds[i].backend_count;
		list.holds = lappend(list.holds, held);
	}
	return list;
}

/* A lock of the caller stays even if the command has released it, and has acquired it with a new token. */
static int
count_before(const ZklBelongings *before, const ZklHold *hold)
{
	ListCell   *cell;

	foreach(cell, before->holds)
	{
		const Held *held = lfirst(cell);

		if (held->mode == hold->mode && strcmp(held->name, hold->name) == 0 &&
			(hold->mode != ZKL_MODE_PERMIT || held->token == hold->token))
			return held->backend_count;
	}
	return 0;
}

/* Returns whether there was an acquire to release. A release can move the last hold into the place of another. */
static bool
release_holds(const ZklBelongings *before)
{
	bool		found = false;

	for (int i = zkl_nholds - 1; i >= 0; i--)
	{
		ZklHold    *hold = &zkl_holds[i];

		for (int n = hold->of_job ? 0 : hold->backend_count - count_before(before, hold); n > 0; n--)
		{
			zkl_hold_release(hold);
			found = true;
		}
	}
	return found;
}

void
zkl_leftovers_free(const ZklBelongings *before)
{
	if (!before->is_taken)
		return;
	zkl_dblinks_close_others(&before->dblinks);

	/* This notes a loss first, and then uncovers the lost holds; see cover.h. */
	do
		zkl_guard_refresh();
	while (release_holds(before));

	/*
	 * PostgreSQL does not tell how often the session has acquired such a
	 * lock.
	 */
	if (!before->has_advisory_lock)
		LockReleaseSession(USER_LOCKMETHOD);
}
