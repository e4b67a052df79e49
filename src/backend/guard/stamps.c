/*-------------------------------------------------------------------------
 *
 * stamps.c
 *	  Refuse a snapshot that misses the commit of a previous holder.
 *
 * REPEATABLE READ and SERIALIZABLE take their snapshot before the statement that acquires a lock can wait. Each
 * commit under a lock therefore leaves its transaction ID in a stamp in shared memory, and a grant compares that
 * with the snapshot. If the snapshot misses it, the next read fails with 40001. The grant itself succeeds, because
 * a transaction that reads nothing is correct.
 *
 * A name has two stamps: one for exclusive holders, and one for those that share the lock. A snapshot that shows
 * a stamp's transaction must show all that the stamp had before. That holds if the commit replaces the value that it
 * saw before its commit record, whose transaction was visible by then.
 *
 * Two cases lose that order: another commit has replaced the value meanwhile, or the stamp is evicted to make room
 * for another name. What remains then is a bound, the next transaction ID at a time when the commit was visible. A
 * snapshot shows the commit if all IDs below the bound had ended when it was taken, or if one from the bound on had.
 * A bound can cause a needless error, but hides no commit.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/pg_class.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "parser/parsetree.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#include "backend/guard/stamps.h"
#include "backend/messages.h"
#include "backend/written.h"
#include "common/compat.h"
#include "shared/shmem.h"

/* The latest transaction in which a grant has found the snapshot too old. */
static LocalTransactionId stale_lxid = InvalidLocalTransactionId;

/* The lowest bit of a key is the side. Both sides of a name are in one set. */
static uint64
key_of(ZklHold *hold, bool shared)
{
	if (hold->hash == 0)
		hold->hash = hash_bytes_extended((const unsigned char *) hold->name, hold->name_len, MyDatabaseId);
	return hold->hash << 1 | shared;
}

static uint64
own_key(ZklHold *hold)
{
	return key_of(hold, hold->mode == ZKL_MODE_READ || hold->mode == ZKL_MODE_PERMIT);
}

static ZklStampSet *
set_of(uint64 key)
{
	return &zkl_shared->stamp_sets[(key >> 1) % ZKL_STAMP_SETS];
}

/* Returns the stamp with this key, or else the oldest of the set. The caller holds the mutex. */
static ZklStamp *
find_place(ZklStampSet *set, uint64 key)
{
	ZklStamp   *oldest = &set->stamps[0];

	for (int i = 0; i < ZKL_STAMPS_PER_SET; i++)
	{
		if (set->stamps[i].key == key)
			return &set->stamps[i];
		if (set->stamps[i].written < oldest->written)
			oldest = &set->stamps[i];
	}
	return oldest;
}

/* Returns a copy of the stamp, whose "raced" also covers the evicted ones. */
static ZklStamp
read_stamp(uint64 key)
{
	ZklStampSet *set = set_of(key);
	ZklStamp	stamp;

	SpinLockAcquire(&set->mutex);
	stamp = *find_place(set, key);
	if (stamp.key != key)
		stamp = (ZklStamp)
	{
		.key = key, .raced = set->evicted
	};
	SpinLockRelease(&set->mutex);
	return stamp;
}

/* Records a commit that is visible. "xid" is 0 if it is not known. */
static void
write_stamp(ZklHold *hold, uint64 xid, uint64 next)
{
	uint64		key = own_key(hold);
	ZklStampSet *set = set_of(key);
	ZklStamp   *stamp;

	SpinLockAcquire(&set->mutex);
	stamp = find_place(set, key);
	if (stamp->key != key)
	{
		/* This name may have had one of the evicted stamps. */
		uint64		earlier = set->evicted;

		set->evicted = Max(earlier, stamp->written);
		*stamp = (ZklStamp)
		{
			.key = key, .written = earlier, .raced = earlier
		};
	}

	/* Two permits of this backend can have the same stamp. */
	if (stamp->last != hold->stamp_seen && stamp->last != xid)
		stamp->raced = stamp->written;
	stamp->written = Max(stamp->written, next);
	if (xid != 0)
		stamp->last = xid;
	else
		stamp->raced = stamp->written;
	SpinLockRelease(&set->mutex);
}

static void
write_stamps(uint64 xid)
{
	uint64		next = U64FromFullTransactionId(ReadNextFullTransactionId());

	for (int i = 0; i < zkl_nholds; i++)
		write_stamp(&zkl_holds[i], xid, next);
}

void
zkl_stamps_before_commit(void)
{
	/* If it gets an ID later, an outdated value makes that commit a race. */
	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return;
	for (int i = 0; i < zkl_nholds; i++)
		zkl_holds[i].stamp_seen = read_stamp(own_key(&zkl_holds[i])).last;
}

void
zkl_stamps_after_commit(void)
{
	uint64		xid = U64FromFullTransactionId(GetTopFullTransactionIdIfAny());

	if (xid != 0 && zkl_nholds > 0)
		write_stamps(xid);
}

void
zkl_stamps_after_prepared(void)
{
	write_stamps(0);
}

uint64
zkl_full_xid(TransactionId xid)
{
	uint64		next = U64FromFullTransactionId(ReadNextFullTransactionId());

	return next - (uint32) ((uint32) next - xid);
}

static bool
misses(Snapshot snapshot, uint64 key)
{
	ZklStamp	stamp = read_stamp(key);
	uint64		xmin = zkl_full_xid(snapshot->xmin);

	if (stamp.last >= xmin && XidInMVCCSnapshot((TransactionId) stamp.last, snapshot))
		return true;
	return stamp.raced > xmin && stamp.raced >= zkl_full_xid(snapshot->xmax);
}

void
zkl_stamps_granted(ZklHold *hold, bool is_alone)
{
	Snapshot	snapshot;

	/* A procedure that has waited takes its snapshot afterwards. */
	if (!IsolationUsesXactSnapshot() || !FirstSnapshotSet)
		return;
	snapshot = GetTransactionSnapshot();
	if (misses(snapshot, key_of(hold, false)) || (is_alone && misses(snapshot, key_of(hold, true))))
		hold->stale_lxid = stale_lxid = MyProc->ZKL_LXID;
}

/* "spares_backend_level" ignores the locks that outlast the transaction. */
static void
refuse_stale_snapshot(bool spares_backend_level)
{
	for (int i = 0; i < zkl_nholds; i++)
	{
		bool		is_backend_level = zkl_holds[i].backend_count > 0;

		if (zkl_holds[i].stale_lxid != MyProc->ZKL_LXID || (spares_backend_level && is_backend_level))
			continue;

		/*
		 * Under a bound, the next snapshot passes only if a newer transaction
		 * has ended. On an idle server, that must be this one.
		 */
		if (!IsInParallelMode())
			(void) GetTopTransactionId();
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access under %s", zkl_lock_label(zkl_holds[i].name)),
				 errdetail("This transaction's snapshot is older than the lock, and can miss what the previous holder has committed."),
				 is_backend_level ?
				 errhint("Roll back, and repeat the work without the acquire, because the lock stays held. "
						 "To avoid the error, acquire it in an earlier transaction.") :
				 errhint("Use READ COMMITTED, or acquire a backend-level lock in an earlier transaction. "
						 "A repeated transaction fails again if another holder commits while it waits.")));
	}
}

bool
zkl_plan_reads(const PlannedStmt *stmt, int index)
{
	const RangeTblEntry *rte = rt_fetch(index, stmt->rtable);
	int			at = -1;

	if (rte->rtekind != RTE_RELATION ||
		(rte->relkind != RELKIND_RELATION && rte->relkind != RELKIND_PARTITIONED_TABLE &&
		 rte->relkind != RELKIND_MATVIEW))
		return false;

	/* An INSERT does not read its target by its snapshot. */
	return stmt->commandType != CMD_INSERT || ZKL_NEXT_TARGET(stmt, at) != index;
}

/* Drivers read catalogs on their own, and nobody else writes to a temporary table. */
static bool
is_shared_data(Oid table)
{
	return !IsCatalogRelationOid(table) && get_rel_persistence(table) != RELPERSISTENCE_TEMP;
}

/* PostgreSQL's check of a foreign key locks the row, and fails by itself if that is missing or was deleted. */
static bool
is_key_check(const PlannedStmt *stmt)
{
	return InNoForceRLSOperation() && stmt->commandType == CMD_SELECT && stmt->rowMarks != NIL;
}

void
zkl_stamps_check_query(const PlannedStmt *stmt, bool has_run)
{
	if (stale_lxid != MyProc->ZKL_LXID || is_key_check(stmt))
		return;
	for (int index = 1; index <= list_length(stmt->rtable); index++)
	{
		/* A query may read the names of the locks for later transactions. */
		if (zkl_plan_reads(stmt, index) && is_shared_data(rt_fetch(index, stmt->rtable)->relid))
			refuse_stale_snapshot(has_run && !zkl_writes(stmt));
	}
}

void
zkl_stamps_check_copy(Oid table)
{
	if (stale_lxid == MyProc->ZKL_LXID && is_shared_data(table))
		refuse_stale_snapshot(false);
}
