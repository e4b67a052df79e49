/*-------------------------------------------------------------------------
 *
 * marks.c
 *	  Check that a dump of this database can restore the marks and ticks, and that new tokens pass the marks.
 *
 * A dump has the rows of zk_fence, but not its definition, which CREATE EXTENSION supplies. PostgreSQL keeps a
 * migration from changing the columns of that typed table, but not its name or its row-level security.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "backend/check/check.h"
#include "backend/fence/issued.h"
#include "backend/fence/mark.h"

/*
 * The table whose rows the extension has registered for dumps, whether it is in its place, that place, and
 * whether row-level security is enabled.
 */
static const char describe_table[] =
"SELECT c.oid::regclass, (relnamespace, relname) = (extnamespace, 'zk_fence'), "
"extnamespace::regnamespace, relrowsecurity "
"FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig) WHERE extname = 'zklock'";

/*
 * The body of a DO block that resets the marks above the counter. It takes the extension's schema. The query
 * acquires its token after its snapshot, so it resets no valid mark, whenever and wherever it is run. The commits
 * free the entries of the lock table that the resets take.
 */
#define RESET_MARKS \
	"DECLARE mark record; BEGIN FOR mark IN SELECT resource, row_number() OVER () AS n FROM %1$s.zk_fence " \
	"WHERE token > (SELECT %1$s.zk_xact_lock_acquire('zk_fence_reset')) " \
	"AND resource NOT LIKE '" ZKL_JOB_ROWS "%%' LOOP " \
	"PERFORM %1$s.zk_fence_reset(mark.resource); IF mark.n %% 200 = 0 THEN COMMIT; END IF; END LOOP; END"

static void
warn(ZklCheck *check, const char *table, const char *detail, const char *hint)
{
	zkl_check_report(check, ZKL_CHECK_WARNING, psprintf("table %s", table), detail, hint);
}

/* Reports the marks that the coordinator has not issued. Any monitor gets this, so it names no resource. */
static void
check_counter(ZklCheck *check, const char *table)
{
	int64		highest;
	int64		counter;
	int64		count;

	if (zkl_mark_count_above(check->function, 0, &highest) == 0)
		return;
	counter = zkl_issued_up_to("zk_fence", highest);
	if (counter >= highest)
		return;
	count = zkl_mark_count_above(check->function, counter, &highest);
	zkl_check_report(check, ZKL_CHECK_ERROR, psprintf("table %s", table),
					 psprintf(INT64_FORMAT " %s above the coordinator's counter, which is at " INT64_FORMAT ". "
							  "Writes to those resources fail with ZK002.",
							  count, count == 1 ? "mark is" : "marks are", counter),
					 psprintf("The database is a copy, or its coordinator was rebuilt or replaced. Check zklock.hosts. "
							  "Make sure that no holder of a lock of the former coordinator still writes to this database. "
							  "Then run this on the primary, outside a transaction block: DO %s",
							  quote_literal_cstr(psprintf(RESET_MARKS, check->schema))));
}

void
zkl_check_marks(ZklCheck *check)
{
	const char *table;

	if (zkl_check_query(describe_table) == 0)
		return;
	table = zkl_check_value(0, 0);
	if (zkl_check_value(0, 1)[0] == 'f')
		warn(check, table,
			 "The extension's table zk_fence was moved or renamed, so the restore of a dump fails to load the marks and ticks.",
			 psprintf("Give it the name zk_fence and the schema %s again, and make a new dump.",
					  zkl_check_value(0, 2)));
	if (zkl_check_value(0, 3)[0] == 't')
		warn(check, table,
			 "Row-level security is enabled, so pg_dump fails or omits marks and ticks for a role that does not bypass it.",
			 "This can be intended if a superuser or a role with BYPASSRLS makes the dumps. Otherwise use such a role.");
	if (check->has_coordinator && zkl_check_value(0, 1)[0] == 't')
		check_counter(check, table);
}
