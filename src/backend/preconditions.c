/*-------------------------------------------------------------------------
 *
 * preconditions.c
 *	  Check that this process may call a function of zklock.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/parallel.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "replication/walsender.h"

#include "backend/messages.h"
#include "backend/preconditions.h"
#include "common/compat.h"
#include "common/errors.h"
#include "common/settings.h"
#include "shared/config_state.h"
#include "shared/shmem.h"

void
zkl_require_preload(void)
{
	const char *others;

	if (zkl_shared != NULL)
		return;
	/* which libraries there are is not for everybody */
	others = superuser() ? shared_preload_libraries_string : "";
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("zklock must be loaded via shared_preload_libraries"),
			 superuser() ?
			 errhint("Set \"shared_preload_libraries = 'zklock%s%s'\" in postgresql.conf and restart the server.",
					 others[0] != '\0' ? ", " : "", others) :
			 errhint("Ask a superuser to add zklock at the start of that setting and to restart the server.")));
}

void
zkl_require_valid_config(void)
{
	if (zkl_config_is_disabled())
		ereport(ERROR,
				(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
				 errmsg("zklock is disabled because of a configuration error"),
				 errdetail_internal("%s", zkl_text_for_message(zkl_config_trouble())),
				 errhint("Correct the configuration and reload it; zk_session.trouble then says whether a restart is needed.")));
}

void
zkl_refuse_restricted(void)
{
	if (InSecurityRestrictedOperation())
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("zklock functions cannot be used within a security-restricted operation"),
				 errdetail("Code in an index or a materialized view could otherwise use the locks of the user who maintains the table.")));
}

void
zkl_refuse_wrong_process(void)
{
	zkl_require_preload();
	zkl_refuse_restricted();
	if (AmAutoVacuumWorkerProcess() || IsLogicalWorker())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("zklock locks cannot be used in autovacuum and logical replication workers"),
				 errdetail("These workers retry indefinitely after an error.")));
	if (am_walsender)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("zklock locks cannot be used in replication connections"),
				 errdetail("Replication connections are terminated last during shutdown, so their locks would delay it."),
				 errhint("Acquire the lock in an ordinary connection.")));
	if (IsParallelWorker())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("zklock locks cannot be used in parallel workers"),
				 errdetail("The locks would be released when the worker exits."),
				 errhint("Do not mark a function that uses zklock locks as PARALLEL SAFE.")));
}

void
zkl_refuse_backend_level(void)
{
	if (!zkl_backend_level)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("backend-level locks are turned off for this connection"),
				 errdetail("The setting zklock.backend_level is off. Behind a pooler in transaction mode, the lock would pass to the next client of the server connection."),
				 errhint("Use zk_xact_lock_acquire in the transaction that does the work, or use a direct connection on which zklock.backend_level is on.")));
}

void
zkl_refuse_standby(void)
{
	if (!IsUnderPostmaster)
		ereport(ERROR,
				(errcode(ZKL_ERRCODE_COORDINATOR_UNAVAILABLE),
				 errmsg("cannot acquire zklock locks in single-user mode"),
				 errdetail("The zklock worker does not run in that mode.")));
	if (!zkl_standby_locks && RecoveryInProgress())
		ereport(ERROR,
				(errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
				 errmsg("cannot acquire zklock locks during recovery"),
				 errdetail("This server is a standby, and zklock.standby_locks is off."),
				 errhint("Connect to the primary, or configure the router to send calls of zklock functions there.")));
}
