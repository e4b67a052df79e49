/*-------------------------------------------------------------------------
 *
 * local_record.c
 *	  Record in this database that a job's local command has reached its end.
 *
 * The coordinator learns of a tick only after its commit, so a crash or a cancel can come in between. The record
 * commits with the command's last writes. It is the row of zk_fence that a remote command has too.
 *
 * A former attempt F locks the record before the guard checks F's lease at the commit. Its successor S locks the record
 * after it has got the job's lock. If F is first, S waits for F's commit, and reads F's token. If S is first, F's check
 * fails. A standby has both the record and the work, or neither.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_extension.h"
#include "commands/trigger.h"
#include "executor/spi.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/rel.h"

#include "backend/fence/job_rows.h"
#include "backend/job/local_record.h"

/* Returns the version of zklock's SQL objects in this database, or "". */
static const char *
installed_version(void)
{
	Relation	catalog = table_open(ExtensionRelationId, AccessShareLock);
	const char *version = "";
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	row;
	bool		is_null;

	ScanKeyInit(&key, Anum_pg_extension_extname, BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum("zklock"));
	scan = systable_beginscan(catalog, ExtensionNameIndexId, true, NULL, 1, &key);
	row = systable_getnext(scan);
	if (HeapTupleIsValid(row))
		version = TextDatumGetCString(heap_getattr(row, Anum_pg_extension_extversion, RelationGetDescr(catalog),
												   &is_null));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return version;
}

bool
zkl_local_record_is_enabled(void)
{
	const char *version = installed_version();

	return strncmp(version, "1.", 2) != 0 || strtol(version + 2, NULL, 10) >= 17;
}

/* The record must not make a job wait for a standby. That job may be the one that reports the standby's absence. */
static void
wait_for_no_standby(void)
{
	if (synchronous_commit > SYNCHRONOUS_COMMIT_LOCAL_FLUSH)
		(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
}

/* Commits, and begins a transaction that does not depend on the session's defaults. */
static void
begin_own_transaction(void)
{
	SPI_commit();
	XactIsoLevel = XACT_READ_COMMITTED;
	XactReadOnly = false;
	wait_for_no_standby();
}

int64
zkl_local_record_read(Oid function, const char *job)
{
	int64		finished;

	/* The transaction's snapshot can be older than the job's lock. */
	if (IsolationUsesXactSnapshot())
		begin_own_transaction();
	EnsurePortalSnapshotExists();
	finished = zkl_finished_read(function, job);

	/* Only then has the read created the row. */
	if (finished == 0)
		wait_for_no_standby();
	SPI_commit();
	return finished;
}

void
zkl_local_record_write(Oid function, const char *job, int64 token)
{
	/* A transaction without an ID has no local work, and can be read-only. */
	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()))
		begin_own_transaction();
	else if (XLogRecPtrIsInvalid(XactLastRecEnd))
	{
		/*
		 * It has written only unlogged or temporary tables, so its commit
		 * would not wait. Deferred triggers can still change that.
		 */
		AfterTriggerSetState(makeNode(ConstraintsSetStmt));
		if (XLogRecPtrIsInvalid(XactLastRecEnd))
			wait_for_no_standby();
	}
	EnsurePortalSnapshotExists();
	zkl_finished_write(function, job, token);
}
