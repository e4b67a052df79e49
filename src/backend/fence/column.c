/*-------------------------------------------------------------------------
 *
 * column.c
 *	  The column that the second argument of zk_fence_guard names.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

#include "backend/fence/column.h"

Form_pg_attribute
zkl_column_find(const TriggerData *call)
{
	TupleDesc	desc = RelationGetDescr(call->tg_relation);
	const char *name = call->tg_trigger->tgargs[1];

	for (int i = 0; i < desc->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(desc, i);

		if (!column->attisdropped && strcmp(NameStr(column->attname), name) == 0)
			return column;
	}
	return NULL;
}

Form_pg_attribute
zkl_column_require(const TriggerData *call)
{
	Form_pg_attribute column = zkl_column_find(call);

	if (column == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_COLUMN),
				 errmsg("column \"%s\" of table \"%s\" does not exist",
						call->tg_trigger->tgargs[1], RelationGetRelationName(call->tg_relation)),
				 errdetail("Trigger \"%s\" names it as the second argument of zk_fence_guard.",
						   call->tg_trigger->tgname)));
	return column;
}

AttrNumber
zkl_column_for_token(const TriggerData *call)
{
	Form_pg_attribute column = zkl_column_require(call);
	const char *name = NameStr(column->attname);
	const char *table = RelationGetRelationName(call->tg_relation);

	if (getBaseType(column->atttypid) != INT8OID)
		ereport(ERROR,
				(errcode(ERRCODE_DATATYPE_MISMATCH),
				 errmsg("column \"%s\" of table \"%s\" cannot hold fencing tokens", name, table),
				 errdetail("It is of type %s; a fencing token is a bigint.", format_type_be(column->atttypid))));
	if (column->attgenerated != '\0')
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_OBJECT_DEFINITION),
				 errmsg("column \"%s\" of table \"%s\" cannot hold fencing tokens", name, table),
				 errdetail("It is generated, so no writer can present a token in it.")));
	return column->attnum;
}
