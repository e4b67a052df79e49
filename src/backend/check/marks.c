/*-------------------------------------------------------------------------
 *
 * marks.c
 *	  Check that a dump of this database can restore the marks and ticks.
 *
 * A dump has the rows of zk_fence, but not its definition, which CREATE EXTENSION supplies. A migration that
 * changes all tables of a schema can therefore leave rows that no restore can load.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/check/check.h"
#include "backend/fence/mark.h"

#define LOSES_MARKS "so the restore of a dump fails to load the marks and ticks."

/* The table whose rows the extension has registered for dumps, and the names of its own columns. */
static const char with_marks[] =
"WITH marks AS ( "
"SELECT c.oid, relname, relnamespace, relrowsecurity, extnamespace, '%s'::name[] AS own "
"FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig) WHERE extname = 'zklock' "
") %s";

/* The table, whether it is in its place, that place, and whether row-level security is enabled. */
static const char describe_table[] =
"SELECT oid::regclass, (relnamespace, relname) = (extnamespace, 'zk_fence'), "
"extnamespace::regnamespace, relrowsecurity FROM marks";

/*
 * The columns with other names, and whether one of the extension's columns is missing. A dump omits generated
 * columns, and each use of a mark already reports them.
 */
static const char other_columns[] =
"SELECT marks.oid::regclass, quote_ident(attname), "
"NOT own <@ ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = marks.oid) "
"FROM marks JOIN pg_attribute ON attrelid = marks.oid "
"WHERE attnum > 0 AND NOT attisdropped AND attgenerated = '' AND attname <> ALL (own) ORDER BY attnum";

/* Runs a query that reads "marks", and returns the number of rows. */
static int
query_marks(const char *query)
{
	return zkl_check_query(psprintf(with_marks, zkl_mark_column_names(), query));
}

static void
warn(ZklCheck *check, const char *table, const char *detail, const char *hint)
{
	zkl_check_report(check, ZKL_CHECK_WARNING, psprintf("table %s", table), detail, hint);
}

static void
check_table(ZklCheck *check)
{
	const char *table;

	if (query_marks(describe_table) == 0)
		return;
	table = zkl_check_value(0, 0);
	if (zkl_check_value(0, 1)[0] == 'f')
		warn(check, table, "The extension's table zk_fence was moved or renamed, " LOSES_MARKS,
			 psprintf("Give it the name zk_fence and the schema %s again, and make a new dump.",
					  zkl_check_value(0, 2)));
	if (zkl_check_value(0, 3)[0] == 't')
		warn(check, table,
			 "Row-level security is enabled, so pg_dump fails or omits marks and ticks for a role that does not bypass it.",
			 "This can be intended if a superuser or a role with BYPASSRLS makes the dumps. Otherwise use such a role.");
}

static void
check_columns(ZklCheck *check)
{
	int			nrows = query_marks(other_columns);

	for (int row = 0; row < nrows; row++)
	{
		const char *table = zkl_check_value(row, 0);
		const char *column = zkl_check_value(row, 1);
		const char *hint = psprintf("Drop the column, and make a new dump: ALTER TABLE %s DROP COLUMN %s;",
									table, column);

		/* A renamed column has data that must stay. */
		if (zkl_check_value(row, 2)[0] == 't')
			hint = "The table also lacks one of the extension's columns. "
				"If that was renamed, give it its former name again.";
		warn(check, table, psprintf("The column %s is not the extension's, " LOSES_MARKS, column), hint);
	}
}

void
zkl_check_marks(ZklCheck *check)
{
	check_table(check);
	check_columns(check);
}
