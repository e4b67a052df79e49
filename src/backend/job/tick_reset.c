/*-------------------------------------------------------------------------
 *
 * tick_reset.c
 *	  zk_tick_reset. lock/ticks.c does the work, but cannot read job records.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/functions.h"
#include "backend/job/store.h"
#include "backend/lock/ticks.h"

ZKL_SQL_FUNCTION(zkl_tick_reset);

static bool
is_scheduled(const char *name)
{
	ZklStore	store;

	zkl_store_init(&store, name, ZKL_STORE_OPERATOR);
	zkl_store_read(&store);
	return zkl_record_is_scheduled(&store.record);
}

/* zk_tick_reset(name text, tick timestamptz) returns void */
Datum
zkl_tick_reset(PG_FUNCTION_ARGS)
{
	zkl_tick_reset_call(fcinfo, is_scheduled);
	PG_RETURN_VOID();
}
