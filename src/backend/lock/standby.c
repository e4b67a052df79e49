/*-------------------------------------------------------------------------
 *
 * standby.c
 *	  Check that the synchronous standbys have the work of a tick.
 *
 * A cancel, a timeout or a termination ends a commit's wait for the standbys with a mere WARNING.
 * The commit returns, although a failover can still lose it. PostgreSQL does not tell the caller,
 * so this file compares the position of the commit with the one that the standbys have confirmed.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/lwlock.h"
#include "utils/guc.h"
#include "utils/wait_event.h"

#include "backend/latch.h"
#include "backend/lock/standby.h"

#define POLL_MS		10

/* 15.13, 16.9 and 17.5 replaced a boolean with a byte of flags, in the same place. */
#ifndef SYNC_STANDBY_DEFINED
#define SYNC_STANDBY_INIT		(1 << 0)
#define SYNC_STANDBY_DEFINED	(1 << 1)
#define sync_standbys_status	sync_standbys_defined
#endif

/* The end of this backend's last commit that had to wait, for each result of wait_mode(). */
static XLogRecPtr awaited[SYNC_REP_WAIT_FLUSH + 1];

/* The library can run on another minor release than it was built for. */
static bool
server_has_status_flags(void)
{
	long		version = strtol(GetConfigOption("server_version_num", false, false), NULL, 10);

	return version >= 170005 || (version >= 160009 && version < 170000) || (version >= 150013 && version < 160000);
}

/*
 * Do commits wait for standbys? Shared memory decides, because a backend does not reload
 * synchronous_standby_names during a statement.
 */
static bool
standbys_are_defined(uint8 status)
{
	if (!server_has_status_flags())
		return status != 0;
	if ((status & SYNC_STANDBY_INIT) == 0)
		return SyncRepStandbyNames != NULL && SyncRepStandbyNames[0] != '\0';
	return (status & SYNC_STANDBY_DEFINED) != 0;
}

/* A flushed commit survives a failover, so remote_apply needs no more than that. */
static int
wait_mode(void)
{
	return synchronous_commit == SYNCHRONOUS_COMMIT_REMOTE_WRITE ? SYNC_REP_WAIT_WRITE : SYNC_REP_WAIT_FLUSH;
}

static bool
is_confirmed(XLogRecPtr position, int mode)
{
	XLogRecPtr	confirmed;
	uint8		status;

	LWLockAcquire(SyncRepLock, LW_SHARED);
	confirmed = WalSndCtl->lsn[mode];
	memcpy(&status, &WalSndCtl->sync_standbys_status, sizeof(status));
	LWLockRelease(SyncRepLock);
	return position <= confirmed || !standbys_are_defined(status);
}

/* As in RecordTransactionCommit(), a commit waits if it has a transaction ID and has written WAL. */
static void
note_commit(XactEvent event, void *arg)
{
	static bool wrote_wal = false;

	if (event == XACT_EVENT_PRE_COMMIT)
		wrote_wal = !XLogRecPtrIsInvalid(XactLastRecEnd);
	else if (event == XACT_EVENT_COMMIT && wrote_wal && TransactionIdIsValid(GetTopTransactionIdIfAny()) &&
			 SyncRepRequested())
		awaited[wait_mode()] = XactLastCommitEnd;
}

XLogRecPtr
zkl_standby_watch(void)
{
	static bool registered = false;

	if (!registered)
		RegisterXactCallback(note_commit, NULL);
	registered = true;
	return XactLastCommitEnd;
}

bool
zkl_standby_lacks_commit(XLogRecPtr since)
{
	for (int mode = 0; mode < lengthof(awaited); mode++)
		if (awaited[mode] > since && !is_confirmed(awaited[mode], mode))
			return true;
	return false;
}

/* SyncRepWaitForLSN() would swallow a cancel, and asserts that no two waiters have the same position. */
void
zkl_standby_wait(void)
{
	static uint32 wait_event = WAIT_EVENT_SYNC_REP;
	XLogRecPtr	flushed;

	if (!SyncRepRequested() || RecoveryInProgress())
		return;
	flushed = GetFlushRecPtr(NULL);
	while (!is_confirmed(flushed, wait_mode()))
		zkl_sleep(POLL_MS, &wait_event, "SyncRep");
}
