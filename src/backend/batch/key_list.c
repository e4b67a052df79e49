/*-------------------------------------------------------------------------
 *
 * key_list.c
 *	  Keep the keys of a batch in the job's backend.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "nodes/value.h"

#include "backend/batch/key_list.h"
#include "common/compat.h"

/* A page is one value of type bytea. It has the values of all its keys, each followed by a zero byte. */
void
zkl_key_list_init(ZklKeyList *list, int ncolumns)
{
	List	   *names = list_make1(makeString(pstrdup("page")));

	list->ncolumns = ncolumns;
	list->description = BuildDescFromLists(names, list_make1_oid(BYTEAOID), list_make1_int(-1),
										   list_make1_oid(InvalidOid));
	list->pages = tuplestore_begin_heap(false, true, work_mem);
}

void
zkl_key_list_append(ZklKeyList *list, const ZklRows *keys)
{
	StringInfoData page;
	Datum		value;
	bool		is_null = false;

	initStringInfo(&page);
	appendStringInfoSpaces(&page, VARHDRSZ);
	for (int row = 0; row < keys->nrows; row++)
	{
		for (int column = 0; column < list->ncolumns; column++)
		{
			const char *text = keys->values[row][column];

			if (text == NULL)
				ereport(ERROR,
						(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						 errmsg("the source of the batch has a row whose key is null"),
						 errhint("Make the columns of the key NOT NULL, and run the batch again.")));
			appendBinaryStringInfo(&page, text, (int) strlen(text) + 1);
		}
	}
	SET_VARSIZE(page.data, page.len);
	value = PointerGetDatum(page.data);
	tuplestore_putvalues(list->pages, list->description, &value, &is_null);
}

/* Returns the keys in a page. They point into it. */
static ZklRows
unpack(bytea *page, int ncolumns)
{
	char	   *text = VARDATA(page);
	char	   *end = (char *) page + VARSIZE(page);
	ZklRows		keys = {.ncolumns = ncolumns};
	int			nvalues = 0;

	for (const char *byte = text; byte < end; byte++)
		if (*byte == '\0')
			nvalues++;
	zkl_allocate_rows(&keys, nvalues / ncolumns);
	for (int row = 0; row < keys.nrows; row++)
	{
		for (int column = 0; column < ncolumns; column++)
		{
			keys.values[row][column] = text;
			text += strlen(text) + 1;
		}
	}
	return keys;
}

ZklRows
zkl_key_list_next(ZklKeyList *list)
{
	TupleTableSlot *slot = MakeSingleTupleTableSlot(list->description, &TTSOpsMinimalTuple);
	ZklRows		keys = {0};
	bool		is_null;

	if (tuplestore_gettupleslot(list->pages, true, false, slot))
		keys = unpack(DatumGetByteaPCopy(slot_getattr(slot, 1, &is_null)), list->ncolumns);
	ExecDropSingleTupleTableSlot(slot);
	return keys;
}

void
zkl_key_list_free(ZklKeyList *list)
{
	Tuplestorestate *pages = list->pages;

	list->pages = NULL;
	if (pages != NULL)
		tuplestore_end(pages);
}
