/*-------------------------------------------------------------------------
 *
 * sql_worker.c
 *	  Run SQL in a background worker, as other extensions do.
 *
 * start_worker(sql, port, idle) starts a worker that runs the SQL in one
 * transaction. With "port" it has a MyProcPort but no client, as pglogical's workers do. With "idle" it
 * sleeps instead of committing.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/wait_event.h"

#define WITH_PORT	1
#define STAY_IDLE	2

/* More than a Port needs. Its header requires those of other libraries. */
#define PORT_SIZE	65536

PG_MODULE_MAGIC;

PGDLLEXPORT void worker_main(Datum arg);

PG_FUNCTION_INFO_V1(start_worker);

void
worker_main(Datum arg)
{
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnection("postgres", NULL, 0);
	if (DatumGetInt32(arg) & WITH_PORT)
		MyProcPort = MemoryContextAllocZero(TopMemoryContext, PORT_SIZE);
	StartTransactionCommand();
	SPI_connect();
	PushActiveSnapshot(GetTransactionSnapshot());
	SPI_execute(MyBgworkerEntry->bgw_extra, false, 0);
	PopActiveSnapshot();
	SPI_finish();
	if ((DatumGetInt32(arg) & STAY_IDLE) == 0)
	{
		CommitTransactionCommand();
		return;
	}
	for (;;)
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH, -1, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

Datum
start_worker(PG_FUNCTION_ARGS)
{
	BackgroundWorker worker = {
		.bgw_name = "sql worker", .bgw_function_name = "worker_main",
		.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
		.bgw_start_time = BgWorkerStart_RecoveryFinished, .bgw_restart_time = BGW_NEVER_RESTART
	};

	strlcpy(worker.bgw_library_name, "sql_worker", sizeof(worker.bgw_library_name));
	text_to_cstring_buffer(PG_GETARG_TEXT_PP(0), worker.bgw_extra, sizeof(worker.bgw_extra));
	worker.bgw_main_arg = Int32GetDatum((PG_GETARG_BOOL(1) ? WITH_PORT : 0) | (PG_GETARG_BOOL(2) ? STAY_IDLE : 0));
	if (!RegisterDynamicBackgroundWorker(&worker, NULL))
		elog(ERROR, "could not register the worker");
	PG_RETURN_VOID();
}
