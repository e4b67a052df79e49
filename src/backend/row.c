/*-------------------------------------------------------------------------
 *
 * row.c
 *	  Rows of results, under construction.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/regproc.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "backend/row.h"
#include "common/encoding.h"

void
zkl_row_put(ZklRow *row, Datum value)
{
	row->values[row->n] = value;
	row->nulls[row->n++] = false;
}

void
zkl_row_put_null(ZklRow *row)
{
	row->values[row->n] = (Datum) 0;
	row->nulls[row->n++] = true;
}

/* Text as it is kept in shared memory: UTF-8, "" for none. */
void
zkl_row_put_text(ZklRow *row, const char *utf8)
{
	if (utf8[0] == '\0')
		zkl_row_put_null(row);
	else
		zkl_row_put(row, CStringGetTextDatum(zkl_show_text(utf8, ZKL_TEXT_VALUE)));
}

void
zkl_row_put_lock_name(ZklRow *row, const char *utf8)
{
	zkl_row_put(row, CStringGetTextDatum(zkl_show_lock_name(utf8, ZKL_TEXT_VALUE)));
}

void
zkl_row_put_int(ZklRow *row, int64 value)
{
	zkl_row_put(row, Int64GetDatum(value));
}

void
zkl_row_put_counter(ZklRow *row, pg_atomic_uint64 *counter)
{
	zkl_row_put_int(row, (int64) pg_atomic_read_u64(counter));
}

void
zkl_row_put_size(ZklRow *row, pg_atomic_uint64 *size)
{
	int64		value = (int64) pg_atomic_read_u64(size);

	if (value < 0)
		zkl_row_put_null(row);
	else
		zkl_row_put_int(row, value);
}

void
zkl_row_put_interval(ZklRow *row, ZklTime time)
{
	Interval   *interval = palloc0(sizeof(Interval));

	interval->time = time;
	zkl_row_put(row, IntervalPGetDatum(interval));
}

void
zkl_row_put_instant(ZklRow *row, TimestampTz instant)
{
	if (TIMESTAMP_NOT_FINITE(instant))
		zkl_row_put_null(row);
	else
		zkl_row_put(row, TimestampTzGetDatum(instant));
}

/* A time of the lease's clock as one of the wall clock, as that stands now. */
void
zkl_row_put_time(ZklRow *row, ZklTime time)
{
	if (time == 0)
		zkl_row_put_null(row);
	else
		zkl_row_put(row, TimestampTzGetDatum(GetCurrentTimestamp() - (zkl_now() - time)));
}

void
zkl_row_put_histogram(ZklRow *row, const uint64 buckets[ZKL_STATS_BUCKETS])
{
	Datum		elements[ZKL_STATS_BUCKETS];

	for (int i = 0; i < ZKL_STATS_BUCKETS; i++)
		elements[i] = Int64GetDatum((int64) buckets[i]);
	zkl_row_put(row, PointerGetDatum(construct_array(elements, ZKL_STATS_BUCKETS, INT8OID,
													 sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE)));
}

/* Return the index of the named value, or -1. The search begins at "likely". */
static int
find_value(const ZklRow *row, const char *column, int likely)
{
	for (int i = 0; i < row->n; i++)
	{
		int			index = (likely + i) % row->n;

		if (strcmp(row->columns[index], column) == 0)
			return index;
	}
	return -1;
}

void
zkl_row_put_alias(ZklRow *row, const char *column)
{
	int			index = find_value(row, column, 0);

	Assert(index >= 0);
	row->values[row->n] = row->values[index];
	row->nulls[row->n++] = row->nulls[index];
}

/* Select and order the values as "desc" names them. Returns false if one is unknown. */
static bool
arrange_by_name(ZklRow *row, TupleDesc desc)
{
	ZklRow		given = *row;

	Assert(given.columns[given.n] == NULL);
	if (desc->natts > given.n)
		return false;
	for (int i = 0; i < desc->natts; i++)
	{
		int			index = find_value(&given, NameStr(TupleDescAttr(desc, i)->attname), i);

		if (index < 0)
			return false;
		row->values[i] = given.values[index];
		row->nulls[i] = given.nulls[index];
	}
	return true;
}

/*
 * Fit the row to the columns that the function has in the catalog, which can be older than the
 * library. Raises an error if the catalog has a column that the library cannot fill.
 */
static void
fit_to_catalog(FunctionCallInfo fcinfo, ZklRow *row, TupleDesc desc)
{
	if (row->columns != NULL ? arrange_by_name(row, desc) : row->n == desc->natts)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("function %s does not match the version of the zklock library",
					format_procedure(fcinfo->flinfo->fn_oid)),
			 errdetail("Its result columns differ from those of library version %s.", ZKLOCK_VERSION),
			 errhint("Install the version of zklock that the database uses, and restart the server.")));
}

void
zkl_row_finish(FunctionCallInfo fcinfo, ZklRow *row)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;

	fit_to_catalog(fcinfo, row, rsinfo->setDesc);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, row->values, row->nulls);
	row->n = 0;
}

Datum
zkl_row_only(FunctionCallInfo fcinfo, ZklRow *row)
{
	TupleDesc	desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("function returning record called in context that cannot accept type record")));
	fit_to_catalog(fcinfo, row, desc);
	return HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), row->values, row->nulls));
}
