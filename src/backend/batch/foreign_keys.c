/*-------------------------------------------------------------------------
 *
 * foreign_keys.c
 *	  Read the foreign keys that concern a batch's table.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/batch/catalog_sql.h"
#include "backend/batch/foreign_keys.h"
#include "backend/batch/template.h"

enum
{
	REFERRER_TABLE,
	REFERRER_JOIN,
	REFERRER_COLUMNS
};

/*
 * Returns each foreign key to the table with the action CASCADE, SET NULL or SET DEFAULT, and the condition
 * that joins the deleted rows "g" with the referring rows "r". Like PostgreSQL's own query, the condition casts
 * both columns to the types of the constraint's operator. The name alone can select another operator.
 *
 * A foreign key to a partitioned table has a further constraint for each partition. Those are left out.
 */
static const char *const read_referrers =
"SELECT conrelid::regclass, "
"  (SELECT string_agg(format('g.%I%s OPERATOR(%s.%s) r.%I%s%s', "
"      a.attname, (SELECT '::' || format_type(oid, -1) FROM pg_type WHERE oid = oprleft AND typtype <> 'p'), "
"      oprnamespace::regnamespace, oprname, "
"      b.attname, (SELECT '::' || format_type(oid, -1) FROM pg_type WHERE oid = oprright AND typtype <> 'p'), "
"      ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), ' AND ') "
"    FROM unnest(confkey, conkey, conpfeqop) k (referenced, referring, equals) "
"    JOIN pg_operator o ON o.oid = equals "
"    JOIN pg_attribute a ON (a.attrelid, a.attnum) = (confrelid, referenced) "
"    JOIN pg_attribute b ON (b.attrelid, b.attnum) = (conrelid, referring)) "
"FROM " ZKL_TABLE_AND_FAMILY ", pg_constraint n "
"WHERE confrelid = ANY (tree) "
"  AND confdeltype IN ('c', 'n', 'd') "
"  AND NOT EXISTS (SELECT FROM pg_constraint p WHERE p.oid = n.conparentid AND p.confrelid = ANY (tree)) "
"ORDER BY n.oid";

void
zkl_describe_referrers(ZklSide *side)
{
	ZklRows    *rows = zkl_side_query(side, REFERRER_COLUMNS, zkl_fill(read_referrers, "oid", side->oid, NULL));

	for (int row = 0; row < rows->nrows; row++)
	{
		ZklReferrer *referrer = palloc(sizeof(ZklReferrer));

		referrer->table = rows->values[row][REFERRER_TABLE];
		referrer->join = rows->values[row][REFERRER_JOIN];
		side->table.referrers = lappend(side->table.referrers, referrer);
	}
}
