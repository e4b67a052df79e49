/*-------------------------------------------------------------------------
 *
 * side.c
 *	  The transactions of a batch in its source and its destination.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/guc.h"

#include "backend/batch/side.h"
#include "backend/batch/watchdog.h"
#include "backend/fence/fence.h"

#define LOCK_TIMEOUT	"10s"

#define SET_LOCAL(name, value)	"pg_catalog.set_config('" name "', " value ", true)"
#define CURRENT(name)			"pg_catalog.current_setting('" name "')"

const ZklSide *zkl_side_at_fault = NULL;

void
zkl_side_run(const ZklSide *side)
{
	zkl_side_at_fault = side;
	zkl_link_run(side->link);
	zkl_side_at_fault = NULL;
}

ZklRows *
zkl_side_query(const ZklSide *side, int ncolumns, const char *sql)
{
	ZklRows    *rows = zkl_link_add(side->link, ncolumns, sql);

	zkl_side_run(side);
	return rows;
}

/*
 * The other server must notice during a statement that the batch has gone, and must not end a connection
 * that waits for the other side. PostgreSQL 13 has neither setting, and Windows refuses the first.
 */
int
zkl_side_open(const ZklSide *side, const char *connection)
{
	if (side->link->server == NULL)
		return GetDatabaseEncoding();
	zkl_side_at_fault = side;
	zkl_link_open(side->link, connection);
	(void) zkl_link_add(side->link, 1,
						"SELECT pg_catalog.set_config(name, value, false) FROM (VALUES "
						"('client_connection_check_interval', CASE WHEN pg_catalog.version() OPERATOR(pg_catalog.~) 'linux' THEN '250ms' ELSE '0' END), "
						"('idle_session_timeout', '0'), "
						"('application_name', coalesce(nullif(" CURRENT("application_name") ", ''), 'zklock batch'))) s (name, value) "
						"WHERE pg_catalog.current_setting(name, true) IS NOT NULL");
	return pg_char_to_encoding(zkl_side_query(side, 1, "SHOW server_encoding")->values[0][0]);
}

void
zkl_side_set_encoding(const ZklSide *side, int encoding)
{
	if (side->link->server != NULL)
		(void) zkl_side_query(side, 0, psprintf("SET client_encoding = '%s'", pg_encoding_to_char(encoding)));
}

/*
 * With row_security off, a policy causes an error instead of hiding rows. The other server ends a
 * transaction whose batch has stopped with its machine.
 */
void
zkl_side_begin(const ZklSide *side)
{
	zkl_link_begin(side->link);
	(void) zkl_link_add(side->link, 1,
						"SELECT pg_catalog.cardinality(ARRAY["
						SET_LOCAL("zk_batch.zone", CURRENT("TimeZone")) ", "
						SET_LOCAL("zk_batch.path", CURRENT("search_path")) ", "
						SET_LOCAL("zk_batch.seqscan", CURRENT("enable_seqscan")) ", "
						SET_LOCAL("DateStyle", "'ISO'") ", "
						SET_LOCAL("IntervalStyle", "'postgres'") ", "
						SET_LOCAL("extra_float_digits", "'3'") ", "
						SET_LOCAL("bytea_output", "'hex'") ", "
						SET_LOCAL("array_nulls", "'on'") ", "
						SET_LOCAL("xmloption", "'content'") ", "
						SET_LOCAL("row_security", "'off'") ", "
						SET_LOCAL("jit", "'off'") ", "
						SET_LOCAL("cursor_tuple_fraction", "'1'") ", "
						SET_LOCAL("lock_timeout", "'" LOCK_TIMEOUT "'") ", "
						SET_LOCAL("idle_in_transaction_session_timeout", "'" CppAsString2(ZKL_STEP_SECONDS) "s'") ", "
						SET_LOCAL("synchronous_commit", "coalesce(nullif(" CURRENT("synchronous_commit") ", 'off'), 'local')")
						"])");
	if (side->date_order != NULL)
		(void) zkl_link_add(side->link, 1, psprintf("SELECT " SET_LOCAL("DateStyle", "'%s'"), side->date_order));

	/*
	 * A deferred constraint of the source must refuse before the destination
	 * commits.
	 */
	(void) zkl_link_add(side->link, 0, "SET CONSTRAINTS ALL IMMEDIATE");
}

void
zkl_side_end(const ZklSide *side, bool commit)
{
	zkl_side_at_fault = side;
	zkl_link_end(side->link, commit);
	zkl_side_at_fault = NULL;
}

/* Whatever the statistics say, the neutral settings make each row look its key up. */
void
zkl_side_set_neutral(const ZklSide *side, bool neutral)
{
	(void) zkl_link_add(side->link, 3,
						neutral ?
						"SELECT " SET_LOCAL("TimeZone", "'UTC'") ", " SET_LOCAL("search_path", "'pg_catalog, pg_temp'") ", "
						SET_LOCAL("enable_seqscan", "'off'") :
						"SELECT " SET_LOCAL("TimeZone", CURRENT("zk_batch.zone")) ", " SET_LOCAL("search_path", CURRENT("zk_batch.path")) ", "
						SET_LOCAL("enable_seqscan", CURRENT("zk_batch.seqscan")));
}

/* A guard in this database would present the backend's own token too, so that needs no privilege. */
void
zkl_side_present(const ZklSide *side, Oid procedure, const char *resource, int64 token)
{
	if (side->link->server != NULL)
	{
		(void) zkl_link_add(side->link, 1, psprintf("SELECT %s.zk_fence_check(%s::pg_catalog.text, '" INT64_FORMAT "'::pg_catalog.int8)",
													side->fence, quote_literal_cstr(resource), token));
		return;
	}
	zkl_side_at_fault = side;
	(void) set_config_option("lock_timeout", LOCK_TIMEOUT, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
	zkl_fence_present(procedure, resource, token);
	zkl_side_at_fault = NULL;
}
