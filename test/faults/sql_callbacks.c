/*-------------------------------------------------------------------------
 *
 * sql_callbacks.c
 *	  A library that runs SQL inside its transaction callbacks.
 *
 * run_in_callbacks(text) registers the callbacks again, so that they precede all others. They run that
 * SQL before each commit of a subtransaction, and once before the commit of the transaction.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(run_in_callbacks);

static char statements[256] = "";

static void
run_statements(void)
{
	if (statements[0] == '\0')
		return;
	SPI_connect();
	PushActiveSnapshot(GetTransactionSnapshot());
	(void) SPI_execute(statements, false, 0);
	PopActiveSnapshot();
	SPI_finish();
}

static void
on_xact(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_PRE_COMMIT)
		run_statements();
	statements[0] = '\0';
}

static void
on_subxact(SubXactEvent event, SubTransactionId subid, SubTransactionId parent, void *arg)
{
	if (event == SUBXACT_EVENT_PRE_COMMIT_SUB)
		run_statements();
}

Datum
run_in_callbacks(PG_FUNCTION_ARGS)
{
	text_to_cstring_buffer(PG_GETARG_TEXT_PP(0), statements, sizeof(statements));
	UnregisterXactCallback(on_xact, NULL);
	UnregisterSubXactCallback(on_subxact, NULL);
	RegisterXactCallback(on_xact, NULL);
	RegisterSubXactCallback(on_subxact, NULL);
	PG_RETURN_VOID();
}
