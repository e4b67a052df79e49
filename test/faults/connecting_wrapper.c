/*-------------------------------------------------------------------------
 *
 * connecting_wrapper.c
 *	  A foreign data wrapper that registers a transaction callback for each connection, as oracle_fdw does.
 *
 * It supports only INSERT, and stores nothing. committed_rows() counts the rows that its servers have
 * committed for this process. close_connections() makes the next use of each server connect again.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "fmgr.h"
#include "foreign/fdwapi.h"
#include "foreign/foreign.h"
#include "utils/rel.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(connecting_handler);
PG_FUNCTION_INFO_V1(committed_rows);
PG_FUNCTION_INFO_V1(close_connections);

#define MAX_CONNECTIONS		8

typedef struct Connection
{
	Oid			server;
	int			rows;			/* not committed yet */
} Connection;

static Connection connections[MAX_CONNECTIONS];
static int	nconnections = 0;
static int	ncommitted = 0;

static void
on_xact(XactEvent event, void *arg)
{
	Connection *connection = arg;

	if (event == XACT_EVENT_PRE_COMMIT)
		ncommitted += connection->rows;
	connection->rows = 0;
}

static Connection *
connect_to(Oid server)
{
	Connection *connection;

	for (int i = 0; i < nconnections; i++)
	{
		if (connections[i].server == server)
			return &connections[i];
	}
	if (nconnections == MAX_CONNECTIONS)
		elog(ERROR, "too many connections");
	connection = &connections[nconnections++];
	connection->server = server;
	RegisterXactCallback(on_xact, connection);
	return connection;
}

static void
begin_insert(ModifyTableState *state, ResultRelInfo *target)
{
	target->ri_FdwState = connect_to(GetForeignServerIdByRelId(RelationGetRelid(target->ri_RelationDesc)));
}

static void
begin_modify(ModifyTableState *state, ResultRelInfo *target, List *fdw_private, int subplan, int flags)
{
	begin_insert(state, target);
}

static TupleTableSlot *
insert_row(EState *estate, ResultRelInfo *target, TupleTableSlot *slot, TupleTableSlot *planned)
{
	Connection *connection = target->ri_FdwState;

	connection->rows++;
	return slot;
}

Datum
connecting_handler(PG_FUNCTION_ARGS)
{
	FdwRoutine *routine = makeNode(FdwRoutine);

	routine->BeginForeignModify = begin_modify;
	routine->BeginForeignInsert = begin_insert;
	routine->ExecForeignInsert = insert_row;
	PG_RETURN_POINTER(routine);
}

Datum
committed_rows(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT32(ncommitted);
}

Datum
close_connections(PG_FUNCTION_ARGS)
{
	while (nconnections > 0)
		UnregisterXactCallback(on_xact, &connections[--nconnections]);
	PG_RETURN_VOID();
}
