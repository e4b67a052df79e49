/*-------------------------------------------------------------------------
 *
 * chunk_sql.c
 *	  Send a chunk to a side, and read it in the statements there.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "backend/batch/chunk_sql.h"
#include "backend/batch/template.h"

/* Appends a value, or NULL, as an element of an array. */
static void
append_element(StringInfo array, const char *value)
{
	if (value == NULL)
	{
		appendStringInfoString(array, "NULL");
		return;
	}
	appendStringInfoChar(array, '"');
	for (;;)
	{
		size_t		plain = strcspn(value, "\"\\");

		appendBinaryStringInfo(array, value, (int) plain);
		if (value[plain] == '\0')
			break;
		appendStringInfoCharMacro(array, '\\');
		appendStringInfoCharMacro(array, value[plain]);
		value += plain + 1;
	}
	appendStringInfoChar(array, '"');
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
		if (row > 0)
			appendStringInfoChar(&array, ',');
		append_element(&array, rows->values[row][column]);
	}
	appendStringInfoChar(&array, '}');
	literal = quote_literal_cstr(array.data);
	pfree(array.data);
	return literal;
}

/* The result must depend on the calls, because PostgreSQL 19 drops an array that is only tested for null. */
void
zkl_chunk_add(const ZklSide *side, const ZklRows *rows, int first, int count)
{
	StringInfoData sql;

	initStringInfo(&sql);
	appendStringInfoString(&sql, "SELECT pg_catalog.cardinality(ARRAY[");
	for (int i = 0; i < count; i++)
	{
		char	   *literal = array_literal(rows, first + i);

		if (i > 0)
			appendStringInfoString(&sql, ", ");
		appendStringInfo(&sql, "pg_catalog.octet_length(pg_catalog.set_config('zk_batch.column%d', ", i);
		appendStringInfoString(&sql, literal);
		appendStringInfoString(&sql, ", true))");
		pfree(literal);
	}
	appendStringInfoString(&sql, "])");
	(void) zkl_link_add(side->link, 1, sql.data);
}

/*
 * Returns a column of the chunk as an array. The subquery hides its size. The planner then assumes ten rows,
 * and looks each up instead of reading the whole table.
 */
static char *
chunk_array(int column)
{
	return psprintf("(SELECT pg_catalog.current_setting('zk_batch.column%d')::pg_catalog.text[])", column);
}

char *
zkl_chunk_rows(int ncolumns)
{
	StringInfo	arrays = makeStringInfo();
	StringInfo	names = makeStringInfo();

	for (int i = 0; i < ncolumns; i++)
	{
		zkl_append_item(arrays, ", ", psprintf("pg_catalog.unnest(%s)", chunk_array(i)));
		appendStringInfo(names, "\"zk %d\", ", i);
	}
	return psprintf("ROWS FROM (%s) WITH ORDINALITY AS \"zk chunk\" (%s" ZKL_POSITION ")", arrays->data, names->data);
}

char *
zkl_chunk_has_key(const ZklTable *table, const char *alias, const ZklTable *source)
{
	StringInfo	sql = makeStringInfo();

	for (int i = 0; i < table->nkeys; i++)
	{
		const ZklColumn *column = zkl_column_at(table, i);
		char	   *test;

		test = zkl_fill("{alias}.{column}::{type} {equals} {value}::{type}{collate}",
						"alias", alias,
						"column", column->name,
						"type", column->type,
						"equals", column->equals,
						"value", psprintf("\"zk %d\"", zkl_find_column(source, column->name)),
						"collate", column->collate,
						NULL);
		zkl_append_item(sql, " AND ", test);
	}
	return sql->data;
}

/*
 * A cast to text calls the output function, unless the type has a cast of its own. Such a cast can lose data,
 * so concat() takes its place. With XML it is the reverse: the output function drops the declaration.
 */
char *
zkl_chunk_text_of(const ZklColumn *column)
{
	const char *template = "t.{name}::text";

	if (column->is_xml_array)
		template = "t.{name}::text[]::text";
	else if (column->has_own_cast && !column->is_xml)
		template = "CASE WHEN num_nulls(t.{name}) = 0 THEN concat(t.{name}) END";
	return zkl_fill(template, "name", column->name, NULL);
}
