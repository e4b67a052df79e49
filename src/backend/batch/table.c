/*-------------------------------------------------------------------------
 *
 * table.c
 *	  Read the definition of a batch's table, and refuse a table on which rows could be lost.
 *
 * The queries run beside the table, on PostgreSQL 13 or later. They need not qualify names, because the
 * neutral search path has only pg_catalog.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "lib/stringinfo.h"
#include "utils/builtins.h"

#include "backend/batch/side.h"

#define USE_ANY			(ZKL_USE_READ | ZKL_USE_INSERT)
#define USE_WRITE		(ZKL_USE_DELETE | ZKL_USE_INSERT)

/* quote_ident() depends on the server's keywords, and the two sides compare these names. */
#define COLUMN_NAME		"'\"' || replace(attname::text, '\"', '\"\"') || '\"'"

/* A FROM list. The table is "c". With its partitions it is "tree", and with its ancestors too it is "family". */
#define TABLE_AND_FAMILY \
	"pg_class c, LATERAL (SELECT ARRAY(SELECT c.oid UNION SELECT relid FROM pg_partition_tree(c.oid)) AS tree OFFSET 0) t, " \
	"LATERAL (SELECT tree || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid)) AS family OFFSET 0) f"

#define HAS_DELETE_TRIGGERS "EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (tree) AND NOT tgisinternal AND tgtype & 8 <> 0)"

/* The first rule that applies to a use of the table, and whose test is true, refuses it. */
static const struct
{
	int			uses;
	int			code;
	const char *problem;
	const char *hint;
	const char *test;
}			rules[] = {

	{USE_ANY, ERRCODE_WRONG_OBJECT_TYPE, "is not a table",
		"Name the table itself, and the server that has it, instead of a view or a foreign table.",
	"c.relkind NOT IN ('r', 'p')"},
	{USE_ANY, ERRCODE_WRONG_OBJECT_TYPE, "has a partition that is a foreign table",
		"Name each partition itself, and the server that has it.",
	"EXISTS (SELECT FROM pg_class WHERE oid = ANY (tree) AND relkind = 'f')"},
	{USE_ANY, ERRCODE_WRONG_OBJECT_TYPE, "has inheritance children, which its key does not cover",
		"Name each child table itself, or use declarative partitions.",
	"c.relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid)"},
	{ZKL_USE_INSERT, ERRCODE_INVALID_PARAMETER_VALUE, "is the source table, or shares a partition with it",
		"Specify another destination or destination_table.",
	"source_table = ANY (family)"},
	{USE_WRITE, ERRCODE_READ_ONLY_SQL_TRANSACTION, "is in a read-only database",
		"Connect to the primary, for example with the server option target_session_attrs 'read-write'.",
	"current_setting('transaction_read_only')::boolean"},
	{USE_ANY, ERRCODE_INSUFFICIENT_PRIVILEGE, "cannot be read by the batch's role",
		"Grant SELECT on the table.",
	"NOT has_any_column_privilege(c.oid, 'SELECT')"},
	{ZKL_USE_DELETE, ERRCODE_INSUFFICIENT_PRIVILEGE, "does not allow the batch's role to lock and delete rows",
		"Grant UPDATE and DELETE on the table. PostgreSQL requires UPDATE to lock a row.",
	"NOT (has_table_privilege(c.oid, 'DELETE') AND has_any_column_privilege(c.oid, 'UPDATE'))"},
	{ZKL_USE_INSERT, ERRCODE_INSUFFICIENT_PRIVILEGE, "does not allow the batch's role to insert rows",
		"Grant INSERT on the table.",
	"NOT has_any_column_privilege(c.oid, 'INSERT')"},
	{ZKL_USE_OVERWRITE, ERRCODE_INSUFFICIENT_PRIVILEGE, "does not allow the batch's role to overwrite rows",
		"Grant UPDATE on the table.",
	"NOT has_any_column_privilege(c.oid, 'UPDATE')"},
	{USE_ANY, ERRCODE_INSUFFICIENT_PRIVILEGE, "has row-level security, which could hide rows from the batch",
		"Use a role that has BYPASSRLS.",
	"row_security_active(c.oid)"},
	{ZKL_USE_DELETE, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "has a rule for DELETE",
		"Drop the rule, or replace it with a trigger.",
	"EXISTS (SELECT FROM pg_rewrite WHERE ev_class = c.oid AND ev_type = '4' AND ev_enabled <> 'D')"},
	{ZKL_USE_INSERT, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "has a rule for INSERT or UPDATE",
		"Drop the rule, or replace it with a trigger.",
	"EXISTS (SELECT FROM pg_rewrite WHERE ev_class = c.oid AND ev_type IN ('2', '3'))"},
	{ZKL_USE_MOVE_FROM, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "has a trigger for DELETE, and the move cannot tell what that deletes",
		"Set track_counts to on in that database.",
	"NOT current_setting('track_counts')::boolean AND " HAS_DELETE_TRIGGERS},
	{ZKL_USE_MOVE_TO, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "is unlogged or temporary, so a crash would destroy the moved rows",
		"Run ALTER TABLE ... SET LOGGED on the table, or on each of its partitions.",
	"EXISTS (SELECT FROM pg_class WHERE oid = ANY (tree) AND relkind = 'r' AND relpersistence <> 'p')"},
	{ZKL_USE_MOVE_TO, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "subscribes to the deletions of the source, which would delete the moved rows too",
		"Move the rows to a table without that subscription, or publish no deletions.",
		"EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = ANY (family)) AND EXISTS (SELECT FROM pg_subscription "
	"WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND subpublications && source_publications)"}
};

/* The name of a function proves nothing: it must belong to the extension, or to the table of the plain SQL file. */
void
zkl_table_find_fence(ZklSide *side)
{
	ZklRows    *found = zkl_side_query(side, 2,
									   "SELECT pronamespace::regnamespace, "
									   "has_function_privilege(p.oid, 'EXECUTE') AND has_schema_privilege(pronamespace, 'USAGE') "
									   "FROM pg_proc p LEFT JOIN pg_extension e ON extname = 'zklock' "
									   "WHERE proname = 'zk_fence_check' AND proargtypes = '25 20' AND CASE WHEN e.oid IS NOT NULL "
									   "THEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid, refobjid, deptype) = (p.tableoid, p.oid, e.oid, 'e')) "
									   "ELSE prosecdef AND EXISTS (SELECT FROM pg_class c "
									   "WHERE (relname, relnamespace, relowner, relpersistence) = ('zk_fence', pronamespace, proowner, 'p') "
									   "AND obj_description(c.oid, 'pg_class') LIKE 'zklock-target %') END ORDER BY p.oid");

	if (found->nrows == 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s is in a database that cannot check fencing tokens", side->label),
				 errhint("Run CREATE EXTENSION zklock there, or the file zklock-target.sql.")));
	if (found->nrows > 1)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s is in a database that has zklock-target.sql more than once", side->label),
				 errdetail("It is in the schemas %s and %s, which have separate marks.", found->values[0][0], found->values[1][0]),
				 errhint("Drop the installation that the guards do not use.")));
	if (!zkl_is_true(found->values[0][1]))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("%s is in a database in which the batch's role cannot present a fencing token", side->label),
				 errhint("Grant the level \"fence\" there, with zk_grant.")));
	side->fence = found->values[0][0];
}

/*
 * Each foreign key, index, trigger, rule, partition or child has a row in pg_depend. VACUUM and ANALYZE
 * change pg_class in place, so they keep xmin.
 */
ZklRows *
zkl_table_add_version(const ZklSide *side)
{
	return zkl_link_add(side->link, 1, psprintf(
												"SELECT count(*) || ' ' || sum(xmin::text::bigint) "
												"FROM (SELECT %1$s::oid UNION SELECT relid FROM pg_partition_tree(%1$s)) t (oid), "
												"LATERAL (SELECT xmin FROM pg_class WHERE oid = t.oid "
												"UNION ALL SELECT xmin FROM pg_namespace WHERE oid = (SELECT relnamespace FROM pg_class WHERE oid = t.oid) "
												"UNION ALL SELECT xmin FROM pg_attribute WHERE attrelid = t.oid AND t.oid = %1$s::oid "
												"UNION ALL SELECT xmin FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = t.oid) r",
												side->oid));
}

bool
zkl_table_has_version(const ZklSide *side, const ZklRows *version)
{
	return version->values[0][0] != NULL && side->version != NULL && strcmp(version->values[0][0], side->version) == 0;
}

static void
read_table(ZklSide *side, const ZklSide *source)
{
	StringInfoData sql;
	ZklRows    *rows;

	initStringInfo(&sql);
	appendStringInfoString(&sql, "SELECT CASE");
	for (int i = 0; i < lengthof(rules); i++)
		if ((rules[i].uses & side->uses) != 0)
			appendStringInfo(&sql, " WHEN %s THEN %d", rules[i].test, i);
	appendStringInfo(&sql,
					 " END, format('%%s.%%I', c.relnamespace::regnamespace, c.relname), "
					 "EXISTS (SELECT FROM pg_constraint WHERE conrelid = ANY (family) AND confrelid = ANY (family)), " HAS_DELETE_TRIGGERS ", "
					 "ARRAY(SELECT pubname::text FROM pg_publication p WHERE %s AND pubdelete AND "
					 "EXISTS (SELECT FROM pg_get_publication_tables(pubname::text) WHERE relid = ANY (family))) "
					 "FROM " TABLE_AND_FAMILY ", (SELECT %s::oid, %s::text[]) s (source_table, source_publications) WHERE c.oid = %s::oid",
					 (side->uses & ZKL_USE_MOVE_FROM) != 0 ? "true" : "false",
					 source != NULL && source->link == side->link ? source->oid : "NULL",
					 source != NULL ? quote_literal_cstr(source->table.publications) : "NULL", side->oid);
	rows = zkl_side_query(side, 5, sql.data);
	if (rows->nrows == 0)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_TABLE),
				 errmsg("%s was dropped during the batch", side->label)));
	if (rows->values[0][0] != NULL)
	{
		int			rule = pg_strtoint32(rows->values[0][0]);

		ereport(ERROR,
				(errcode(rules[rule].code),
				 errmsg("%s %s", side->label, rules[rule].problem),
				 errhint("%s", rules[rule].hint)));
	}
	side->table.name = rows->values[0][1];
	side->table.refers_to_itself = zkl_is_true(rows->values[0][2]);
	side->table.has_delete_triggers = zkl_is_true(rows->values[0][3]);
	side->table.publications = rows->values[0][4];
}

static void
read_columns(ZklSide *side)
{
	ZklRows    *rows = zkl_side_query(side, 6, psprintf(
														"SELECT " COLUMN_NAME ", format_type(base, -1), attgenerated <> '', attidentity = 'a', attlen = -1, "
														"base IN (SELECT unnest(ARRAY[oid, typarray]) FROM pg_type WHERE 'oid'::regtype IN (oid, typbasetype)) "
														"FROM pg_attribute, LATERAL (WITH RECURSIVE t (oid) AS (SELECT atttypid "
														"UNION ALL SELECT typbasetype FROM t JOIN pg_type USING (oid) WHERE typtype = 'd') "
														"SELECT oid FROM t JOIN pg_type USING (oid) WHERE typtype <> 'd') b (base) "
														"WHERE attrelid = %s::oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum", side->oid));

	for (int row = 0; row < rows->nrows; row++)
	{
		ZklColumn  *column = palloc0(sizeof(ZklColumn));

		column->name = rows->values[row][0];
		column->type = rows->values[row][1];
		column->is_generated = zkl_is_true(rows->values[row][2]);
		column->is_identity = zkl_is_true(rows->values[row][3]);
		column->is_varlena = zkl_is_true(rows->values[row][4]);
		column->has_oids = zkl_is_true(rows->values[row][5]);
		side->table.columns = lappend(side->table.columns, column);
	}
}

int
zkl_table_find_column(const ZklTable *table, const char *name)
{
	for (int i = 0; i < list_length(table->columns); i++)
		if (strcmp(((ZklColumn *) list_nth(table->columns, i))->name, name) == 0)
			return i;
	return -1;
}

/* Returns the names of the table's first columns, as an array. */
static char *
name_array(const ZklTable *table, int count)
{
	StringInfoData array;

	initStringInfo(&array);
	for (int i = 0; i < count; i++)
		appendStringInfo(&array, "%s%s", i > 0 ? ", " : "", quote_literal_cstr(((ZklColumn *) list_nth(table->columns, i))->name));
	return psprintf("ARRAY[%s]", array.data);
}

/*
 * Chooses a unique index for which "test" is true, and moves its columns to the front. Rows are looked up
 * with the index's own operator and collation, because only those are unique.
 */
static void
read_key(ZklSide *side, const char *test, const char *preference)
{
	ZklTable   *table = &side->table;
	ZklRows    *rows = zkl_side_query(side, 4, psprintf(
														"SELECT " COLUMN_NAME ", format('OPERATOR(%%s.%%s)', oprnamespace::regnamespace, oprname), "
														"coalesce(' COLLATE ' || nullif(indcollation[n], 0)::regcollation, ''), "
														"concat((SELECT opfname FROM pg_opfamily WHERE oid = opcfamily), (SELECT collname FROM pg_collation WHERE oid = indcollation[n] AND NOT collisdeterministic)) "
														"FROM (SELECT i.* FROM pg_index i, LATERAL (SELECT array_agg(" COLUMN_NAME ") AS names, bool_and(attnotnull) AS not_null "
														"FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY ((indkey::smallint[])[0:indnkeyatts - 1])) k "
														"WHERE indrelid = %s::oid AND indisunique AND indisvalid AND NOT indisexclusion AND indpred IS NULL AND indexprs IS NULL "
														"AND cardinality(names) = indnkeyatts AND %s ORDER BY %s DESC, indnkeyatts, names LIMIT 1) i "
														"CROSS JOIN generate_series(0, indnkeyatts - 1) n JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[n]) "
														"JOIN pg_opclass c ON c.oid = indclass[n] "
														"JOIN pg_amop ON (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (opcfamily, opcintype, opcintype, 3) "
														"JOIN pg_operator o ON o.oid = amopopr ORDER BY n", side->oid, test, preference));

	for (; table->nkeys < rows->nrows; table->nkeys++)
	{
		char	  **part = rows->values[table->nkeys];
		int			position = zkl_table_find_column(table, part[0]);
		ZklColumn  *column;

		if (position < 0)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("%s was altered during the batch", side->label)));
		column = list_nth(table->columns, position);
		column->equals = part[1];
		column->collate = part[2];
		column->equality = part[3];
		table->columns = list_insert_nth(list_delete_nth_cell(table->columns, position), table->nkeys, column);
	}
}

static ZklColumn *
system_column(const char *name, const char *type)
{
	ZklColumn  *column = palloc0(sizeof(ZklColumn));

	column->name = name;
	column->type = type;
	column->equals = "OPERATOR(pg_catalog.=)";
	column->collate = "";
	return column;
}

/* A foreign key to a partitioned table has a further constraint for each partition. */
static void
read_referrers(ZklSide *side)
{
	ZklRows    *rows = zkl_side_query(side, 2, psprintf(
														"SELECT conrelid::regclass, (SELECT string_agg(format('g.%%I OPERATOR(%%s.%%s) r.%%I%%s', "
														"a.attname, oprnamespace::regnamespace, oprname, b.attname, ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), ' AND ') "
														"FROM unnest(confkey, conkey, conpfeqop) k (referenced, referring, equals) JOIN pg_operator o ON o.oid = equals "
														"JOIN pg_attribute a ON (a.attrelid, a.attnum) = (confrelid, referenced) "
														"JOIN pg_attribute b ON (b.attrelid, b.attnum) = (conrelid, referring)) "
														"FROM " TABLE_AND_FAMILY ", pg_constraint n WHERE c.oid = %s::oid AND confrelid = ANY (tree) AND confdeltype IN ('c', 'n', 'd') "
														"AND NOT EXISTS (SELECT FROM pg_constraint p WHERE p.oid = n.conparentid AND p.confrelid = ANY (tree)) ORDER BY n.oid",
														side->oid));

	for (int row = 0; row < rows->nrows; row++)
	{
		ZklReferrer *referrer = palloc(sizeof(ZklReferrer));

		referrer->table = rows->values[row][0];
		referrer->join = rows->values[row][1];
		side->table.referrers = lappend(side->table.referrers, referrer);
	}
}

static void
describe_source(ZklSide *side)
{
	ZklTable   *table = &side->table;
	bool		purges = (side->uses & (ZKL_USE_DELETE | ZKL_USE_MOVE_FROM)) == ZKL_USE_DELETE;

	read_key(side, "not_null", "indisprimary");
	if (purges && table->nkeys == 0)
	{
		/*
		 * Another row can take such a place, but it is deleted only if it
		 * meets the condition too.
		 */
		table->columns = list_make2(system_column("tableoid", "pg_catalog.oid"), system_column("ctid", "pg_catalog.tid"));
		table->nkeys = 2;
		table->is_keyless = true;
	}
	if (table->nkeys == 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s has no key", side->label),
				 errdetail("Without a key, an attempt cannot recognize the copies that an interrupted one has left."),
				 errhint("Add a primary key, or a unique index on columns that are NOT NULL.")));
	if (purges)
		table->columns = list_truncate(table->columns, table->nkeys);
	if ((side->uses & ZKL_USE_MOVE_FROM) != 0)
		read_referrers(side);
}

static bool
has_same_key(const ZklTable *table, const ZklTable *source)
{
	for (int i = 0; i < table->nkeys; i++)
	{
		const ZklColumn *column = list_nth(table->columns, i);
		int			position = zkl_table_find_column(source, column->name);

		if (position >= source->nkeys || strcmp(column->equality, ((ZklColumn *) list_nth(source->columns, position))->equality) != 0)
			return false;
	}
	return table->nkeys == source->nkeys;
}

/*
 * The destination's key can have more columns than the source's, or fewer, as when only one table is
 * partitioned. No row is lost by that, because the comparison covers all columns.
 */
static void
describe_destination(ZklSide *side, ZklSide *source)
{
	ZklTable   *from = &source->table;
	char	   *key = name_array(from, from->nkeys);

	for (int i = list_length(from->columns) - 1; i >= 0; i--)
	{
		const ZklColumn *column = list_nth(from->columns, i);

		if (zkl_table_find_column(&side->table, column->name) >= 0)
			continue;
		if (!column->is_generated || i < from->nkeys)
			ereport(ERROR,
					(errcode(ERRCODE_UNDEFINED_COLUMN),
					 errmsg("%s lacks the column %s of the source", side->label, column->name),
					 errhint("Add the column, with the type %s.", column->type)));
		from->columns = list_delete_nth_cell(from->columns, i);
	}
	read_key(side, psprintf("indimmediate AND names <@ %1$s AND (names @> %2$s OR names <@ %2$s)", name_array(from, list_length(from->columns)), key),
			 psprintf("names @> %s", key));
	if (side->table.nkeys == 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s has no unique index on the key of the source", side->label),
				 errdetail("Without one, an attempt would repeat the copies that an interrupted one has left."),
				 errhint("Give it the primary key of the source, or a unique index on those columns. It must not be deferrable or partial.")));
	side->table.has_same_key = has_same_key(&side->table, from);
	if ((side->uses & ZKL_USE_OVERWRITE) != 0 && !side->table.has_same_key)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s has another key than the source, so a copy cannot overwrite its rows", side->label),
				 errdetail("One row could replace the copy of another."),
				 errhint("Give both keys the same columns, types and collations, or omit overwrite.")));
}

void
zkl_table_describe(ZklSide *side, ZklSide *source)
{
	memset(&side->table, 0, sizeof(side->table));
	read_table(side, source);
	read_columns(side);
	if (source == NULL)
		describe_source(side);
	else
		describe_destination(side, source);
}
