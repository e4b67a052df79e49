/*-------------------------------------------------------------------------
 *
 * plan.c
 *	  Build the statements of a batch from the definitions of its tables.
 *
 * A statement that runs with the database's own search path qualifies every name. One that contains the
 * user's condition gives the table no alias, and its own names contain a space. The condition therefore
 * means what it would mean in a plain DELETE.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "lib/stringinfo.h"
#include "utils/builtins.h"
#include "utils/formatting.h"

#include "backend/batch/plan.h"

/* A chunk ends with the row that takes it over this size. Each process holds several copies of a chunk. */
#define CHUNK_BYTES			(2 * 1024 * 1024)

/* A value counts with this much more than its length. */
#define VALUE_OVERHEAD		32

#define POSITION			"\"zk position\""
#define TAKEN				"\"zk taken\""

/* For the hazards: the whole row, and its place. */
#define TAKEN_COLUMNS		"%1$s.tableoid AS \"zk table\", %1$s.ctid AS \"zk place\", %1$s.*"

static const ZklColumn *
column_at(const ZklTable *table, int position)
{
	return list_nth(table->columns, position);
}

/* Adds an item to a list that "separator" separates. */
static void
append_item(StringInfo list, const char *separator, const char *item)
{
	appendStringInfo(list, "%s%s", list->len > 0 ? separator : "", item);
}

/* Returns the values of one column as the literal of an array of text. */
static char *
array_literal(const ZklRows *rows, int column)
{
	StringInfoData array;
	char	   *literal;

	initStringInfo(&array);
	appendStringInfoChar(&array, '{');
	for (int row = 0; row < rows->nrows; row++)
	{
		const char *value = rows->values[row][column];

		if (row > 0)
			appendStringInfoChar(&array, ',');
		if (value == NULL)
		{
			appendStringInfoString(&array, "NULL");
			continue;
		}
		appendStringInfoChar(&array, '"');
		for (size_t plain; value[plain = strcspn(value, "\"\\")] != '\0'; value += plain + 1)
		{
			appendBinaryStringInfo(&array, value, (int) plain);
			appendStringInfoCharMacro(&array, '\\');
			appendStringInfoCharMacro(&array, value[plain]);
		}
		appendStringInfoString(&array, value);
		appendStringInfoChar(&array, '"');
	}
	appendStringInfoChar(&array, '}');
	literal = quote_literal_cstr(array.data);
	pfree(array.data);
	return literal;
}

/* The result must depend on the calls. PostgreSQL 19 drops an array that is only tested for null. */
void
zkl_plan_add_chunk(const ZklSide *side, const ZklRows *rows, int first, int count)
{
	StringInfoData sql;

	initStringInfo(&sql);
	appendStringInfoString(&sql, "SELECT pg_catalog.cardinality(ARRAY[");
	for (int i = 0; i < count; i++)
	{
		char	   *literal = array_literal(rows, first + i);

		appendStringInfo(&sql, "%spg_catalog.octet_length(pg_catalog.set_config('zk_batch.column%d', ", i > 0 ? ", " : "", i);
		appendStringInfoString(&sql, literal);
		appendStringInfoString(&sql, ", true))");
		pfree(literal);
	}
	appendStringInfoString(&sql, "])");
	(void) zkl_link_add(side->link, 1, sql.data);
}

/*
 * Returns the chunk as an item of FROM, with the columns "zk 0" and so on. The subqueries hide its size.
 * The planner then assumes ten rows, and looks each up instead of reading the whole table.
 */
static char *
chunk(int ncolumns)
{
	StringInfo	arrays = makeStringInfo();
	StringInfo	names = makeStringInfo();

	for (int i = 0; i < ncolumns; i++)
	{
		append_item(arrays, ", ", psprintf("pg_catalog.unnest((SELECT pg_catalog.current_setting('zk_batch.column%d')::pg_catalog.text[]))", i));
		appendStringInfo(names, "\"zk %d\", ", i);
	}
	return psprintf("ROWS FROM (%s) WITH ORDINALITY AS \"zk chunk\" (%s" POSITION ")", arrays->data, names->data);
}

/* Returns the condition that a row of "table", called "alias", has the key of the chunk's row. */
static char *
has_key(const ZklTable *table, const char *alias, const ZklTable *source)
{
	StringInfo	sql = makeStringInfo();

	for (int i = 0; i < table->nkeys; i++)
	{
		const ZklColumn *column = column_at(table, i);

		append_item(sql, " AND ", psprintf("%1$s.%2$s::%3$s %4$s \"zk %5$d\"::%3$s%6$s", alias, column->name, column->type, column->equals,
										   zkl_table_find_column(source, column->name), column->collate));
	}
	return sql->data;
}

static void
add_hazard(ZklBatchPlan *plan, StringInfo cases, const char *test, const char *problem, const char *hint)
{
	ZklHazard  *hazard = palloc(sizeof(ZklHazard));

	appendStringInfo(cases, " WHEN %s THEN %d", test, list_length(plan->hazards));
	hazard->problem = problem;
	hazard->hint = hint;
	plan->hazards = lappend(plan->hazards, hazard);
}

/* The snapshot of a DELETE still shows the rows that it deletes, and those to which it cascades. */
static void
add_row_hazards(ZklBatchPlan *plan, StringInfo cases, const ZklTable *table)
{
	ListCell   *cell;

	foreach(cell, table->referrers)
	{
		const ZklReferrer *referrer = lfirst(cell);

		add_hazard(plan, cases,
				   psprintf("EXISTS (SELECT FROM " TAKEN " g JOIN %s r ON %s WHERE NOT EXISTS (SELECT FROM " TAKEN
							" WHERE \"zk table\" OPERATOR(pg_catalog.=) r.tableoid AND \"zk place\" OPERATOR(pg_catalog.=) r.ctid))",
							referrer->table, referrer->join),
				   psprintf("has rows whose deletion would delete or change rows of %s", referrer->table),
				   "Move the rows that refer to them first.");
	}
	foreach(cell, table->columns)
	{
		const ZklColumn *column = lfirst(cell);

		if (column->has_oids)
			add_hazard(plan, cases,
					   psprintf("EXISTS (SELECT FROM " TAKEN " g, pg_catalog.unnest(ARRAY[g.%s::%s]::pg_catalog.oid[]) v (oid), "
								"pg_catalog.pg_largeobject_metadata m WHERE m.oid OPERATOR(pg_catalog.=) v.oid)", column->name, column->type),
					   psprintf("refers to large objects in the column %s, which a batch cannot copy", column->name),
					   "Store the data in a column of type bytea, or exclude those rows in the condition.");
	}
}

/* The CTE is read only as far as the LIMIT needs it, so the rows after the cut are neither locked nor printed. */
static char *
build_read(const ZklSide *source)
{
	const ZklTable *table = &source->table;
	StringInfo	size = makeStringInfo();
	StringInfo	columns = makeStringInfo();
	StringInfo	names = makeStringInfo();

	appendStringInfo(size, "%d::bigint", VALUE_OVERHEAD * list_length(table->columns));
	for (int i = 0; i < list_length(table->columns); i++)
	{
		const ZklColumn *column = column_at(table, i);

		if (column->is_varlena)
			appendStringInfo(size, " + coalesce(octet_length(t.%s::text), 0)", column->name);
		appendStringInfo(columns, ", t.%s AS c%d", column->name, i);
		appendStringInfo(names, ", c%d", i);
	}
	return psprintf("WITH found AS MATERIALIZED (SELECT " POSITION ", row_number() OVER w AS number, sum(size) OVER w > %1$d AS is_full%2$s "
					"FROM %3$s, LATERAL (SELECT (%4$s)::float8 AS size%5$s FROM %6$s t WHERE %7$s OFFSET 0%8$s) t WINDOW w AS (ROWS UNBOUNDED PRECEDING)) "
					"SELECT " POSITION ", is_full%2$s FROM found LIMIT (SELECT number FROM found WHERE is_full LIMIT 1)",
					CHUNK_BYTES, names->data, chunk(table->nkeys), size->data, columns->data, table->name, has_key(table, "t", table),
					(source->uses & ZKL_USE_DELETE) != 0 ? " FOR UPDATE SKIP LOCKED" : "");
}

bool
zkl_plan_has_subquery(const char *condition)
{
	char	   *lower = asc_tolower(condition, strlen(condition));

	return strstr(lower, "select") != NULL || strstr(lower, "(table ") != NULL;
}

/*
 * With outdated statistics, the planner could find a chunk through an index on the condition's columns,
 * which reads all remaining rows each time. IS TRUE prevents that. It would also prevent a join with a
 * subquery of the condition.
 */
static char *
condition_for_chunk(const char *condition)
{
	return psprintf(zkl_plan_has_subquery(condition) ? "(%s\n)" : "(%s\n) IS TRUE", condition);
}

static void
build_source(ZklBatchPlan *plan, const ZklSide *source, bool copies, const char *condition)
{
	const ZklTable *table = &source->table;
	bool		deletes = (source->uses & ZKL_USE_DELETE) != 0;
	char	   *all = psprintf("FROM %s WHERE (%s\n)", table->name, condition);
	char	   *these = psprintf("%s WHERE %s AND %s", chunk(table->nkeys), has_key(table, table->name, table), condition_for_chunk(condition));
	char	   *whole_row = psprintf(TAKEN_COLUMNS, table->name);
	char	   *taken = pstrdup(POSITION);
	StringInfo	cases = makeStringInfo();
	StringInfo	key = makeStringInfo();
	StringInfo	order = makeStringInfo();

	/* A row usually refers to an older one, which must be deleted later. */
	for (int i = 0; i < table->nkeys; i++)
	{
		append_item(key, ", ", column_at(table, i)->name);
		append_item(order, ", ", psprintf("%d%s", i + 1, deletes && table->refers_to_itself ? " DESC" : ""));
	}
	plan->list = psprintf("DECLARE " ZKL_BATCH_CURSOR " NO SCROLL CURSOR WITH HOLD FOR SELECT %s %s ORDER BY %s", key->data, all, order->data);
	plan->count = psprintf("SELECT pg_catalog.count(*) %s", all);
	plan->read = build_read(source);
	plan->remaining = psprintf("SELECT pg_catalog.count(*) FROM %s, %s", table->name, these);

	if (copies)
		add_row_hazards(plan, cases, table);
	if (plan->hazards != NIL)
	{
		plan->check = psprintf("WITH " TAKEN " AS NOT MATERIALIZED (SELECT %s %s) SELECT CASE%s END", whole_row, all, cases->data);
		taken = psprintf(POSITION ", %s", whole_row);
	}
	if (deletes && table->has_delete_triggers)
		add_hazard(plan, cases, psprintf("(SELECT pg_catalog.count(*) FROM " TAKEN ") OPERATOR(pg_catalog.<) (%s)", plan->remaining),
				   "has a trigger that prevents the deletion of rows", "Exclude those rows in the condition.");
	plan->take = psprintf("WITH " TAKEN " AS (%s) SELECT %s, (SELECT pg_catalog.string_agg(" POSITION "::pg_catalog.text, ' '::pg_catalog.text) FROM " TAKEN ")",
						  deletes ? psprintf("DELETE FROM %s USING %s RETURNING %s", table->name, these, taken) :
						  psprintf("SELECT %s FROM %s, %s", taken, table->name, these),
						  plan->hazards != NIL ? psprintf("CASE%s END", cases->data) : "NULL");
}

/*
 * The INSERT runs even if an equal copy exists, because it then waits for a transaction that deletes that
 * copy. The comparison is a statement of its own, so it sees the effects of all triggers. It uses concat(),
 * which calls the output function; a cast to text can lose data.
 */
static void
build_destination(ZklBatchPlan *plan, const ZklSide *destination, const ZklTable *source)
{
	const ZklTable *table = &destination->table;
	char	   *rows = chunk(list_length(source->columns));
	char	   *action = pstrdup("NOTHING");
	StringInfo	names = makeStringInfo();
	StringInfo	values = makeStringInfo();
	StringInfo	assignments = makeStringInfo();
	StringInfo	old_row = makeStringInfo();
	StringInfo	new_row = makeStringInfo();
	StringInfo	cases = makeStringInfo();
	StringInfo	key = makeStringInfo();

	for (int i = 0; i < list_length(source->columns); i++)
	{
		const ZklColumn *column = column_at(table, zkl_table_find_column(table, column_at(source, i)->name));

		appendStringInfo(cases, " WHEN CASE WHEN num_nulls(t.%1$s) = 0 THEN concat(t.%1$s) END COLLATE \"C\" IS DISTINCT FROM \"zk %2$d\" THEN %2$d",
						 column->name, i);
		if (column->is_generated)
			continue;
		append_item(names, ", ", column->name);
		append_item(values, ", ", psprintf("\"zk %d\"::%s", i, column->type));
		if (column->is_identity)
			continue;
		append_item(assignments, ", ", psprintf("%1$s = excluded.%1$s", column->name));
		append_item(old_row, ", ", psprintf("t.%s", column->name));
		append_item(new_row, ", ", psprintf("excluded.%s", column->name));
	}
	for (int i = 0; i < table->nkeys; i++)
		append_item(key, ", ", column_at(table, i)->name);
	if ((destination->uses & ZKL_USE_OVERWRITE) != 0 && assignments->len > 0)
		action = psprintf("UPDATE SET %s WHERE ROW(%s)::pg_catalog.text OPERATOR(pg_catalog.<>) ROW(%s)::pg_catalog.text COLLATE pg_catalog.\"C\"",
						  assignments->data, old_row->data, new_row->data);

	plan->insert = psprintf("WITH written AS (INSERT INTO %s AS t (%s) OVERRIDING SYSTEM VALUE SELECT %s FROM %s ON CONFLICT (%s) DO %s RETURNING 1) "
							"SELECT pg_catalog.count(*) FROM written", table->name, names->data, values->data, rows, key->data, action);
	plan->compare = psprintf("SELECT * FROM (SELECT " POSITION ", (SELECT CASE%s ELSE -1 END FROM %s t WHERE %s) AS differs FROM %s OFFSET 0) r "
							 "WHERE differs IS DISTINCT FROM -1", cases->data, table->name, has_key(table, "t", source), rows);
}

ZklBatchPlan
zkl_plan_build(const ZklSide *source, const ZklSide *destination, const char *condition)
{
	ZklBatchPlan plan = {0};

	build_source(&plan, source, destination != NULL, condition);
	if (destination != NULL)
		build_destination(&plan, destination, &source->table);
	return plan;
}
