/*-------------------------------------------------------------------------
 *
 * several.c
 *	  The SQL functions that take several locks at once, all or none.
 *
 * They are waited for in the order of their UTF-8 bytes, which is the same on all servers and in
 * databases of all encodings; so those who take some of the same locks do not wait for each
 * other in a circle. All that can be wrong with the arguments is found before the first is
 * asked for.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "backend/args.h"
#include "backend/functions.h"
#include "backend/lock/acquire.h"
#include "backend/lock/refusal.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "shared/shmem.h"

/* One of the names, and where it stood in the array. */
typedef struct PlacedName
{
	char	   *name;			/* UTF-8 */
	int			place;			/* from 0 */
} PlacedName;

static int
compare_names(const void *a, const void *b)
{
	return strcmp(((const PlacedName *) a)->name, ((const PlacedName *) b)->name);
}

/* The first argument, or an error: names in the order that they are given. */
static ArrayType *
names_argument(FunctionCallInfo fcinfo)
{
	ArrayType  *array;

	zkl_require_argument(fcinfo, 0, "lock names");
	array = PG_GETARG_ARRAYTYPE_P(0);
	if (ARR_NDIM(array) > 1)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("lock names must be a one-dimensional array"),
				 errdetail("The array has %d dimensions.", ARR_NDIM(array))));
	return array;
}

/* The names as UTF-8 in the order of their bytes, each of them once, or an error. */
static PlacedName *
sort_names(ArrayType *array, int n)
{
	PlacedName *names = palloc(n * sizeof(PlacedName));
	Datum	   *elements;
	bool	   *nulls;

	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &elements, &nulls, &n);
	for (int i = 0; i < n; i++)
	{
		char		name[ZKL_NAME_MAX + 1];

		if (nulls[i])
			ereport(ERROR,
					(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
					 errmsg("lock name must not be null"),
					 errdetail("Array element %d is null.", i + 1)));
		zkl_check_name(TextDatumGetCString(elements[i]), name);
		names[i].name = pstrdup(name);
		names[i].place = i;
	}
	qsort(names, n, sizeof(PlacedName), compare_names);
	for (int i = 1; i < n; i++)
		if (strcmp(names[i - 1].name, names[i].name) == 0)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("%s appears more than once in the array", zkl_lock_label(names[i].name))));
	return names;
}

static Datum
acquire(FunctionCallInfo fcinfo, bool xact_level, bool try)
{
	ArrayType  *array;
	int			n;
	ZklMode		mode;
	int			timeout;
	PlacedName *names;
	const char **sorted;
	int64	   *tokens;
	Datum	   *results;

	zkl_refuse_wrong_process();
	array = names_argument(fcinfo);
	n = ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
	mode = zkl_mode_argument(fcinfo, 1);
	timeout = try ? 0 : zkl_timeout_argument(fcinfo, 2);
	if (n == 0)
		PG_RETURN_ARRAYTYPE_P(construct_empty_array(INT8OID));
	/* then there is no need to look at each */
	if (n > zkl_shared->nentries)
		zkl_quota_check_room(n, zkl_how_to_free_locks);

	names = sort_names(array, n);
	sorted = palloc(n * sizeof(char *));
	tokens = palloc(n * sizeof(int64));
	results = palloc(n * sizeof(Datum));
	for (int i = 0; i < n; i++)
		sorted[i] = names[i].name;
	if (!zkl_acquire_several(sorted, n, mode, xact_level, try, timeout, tokens))
		PG_RETURN_NULL();
	for (int i = 0; i < n; i++)
		results[names[i].place] = Int64GetDatum(tokens[i]);
	/* with the subscripts that the names have */
	PG_RETURN_ARRAYTYPE_P(construct_md_array(results, NULL, 1, &n, ARR_LBOUND(array), INT8OID,
											 sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

/* zk_locks_acquire(names text[], mode text, timeout interval) returns bigint[] */
Datum
zkl_locks_acquire(PG_FUNCTION_ARGS)
{
	return acquire(fcinfo, false, false);
}

/* zk_locks_try_acquire(names text[], mode text) returns bigint[] */
Datum
zkl_locks_try_acquire(PG_FUNCTION_ARGS)
{
	return acquire(fcinfo, false, true);
}

/* zk_xact_locks_acquire(names text[], mode text, timeout interval) returns bigint[] */
Datum
zkl_xact_locks_acquire(PG_FUNCTION_ARGS)
{
	return acquire(fcinfo, true, false);
}

/* zk_xact_locks_try_acquire(names text[], mode text) returns bigint[] */
Datum
zkl_xact_locks_try_acquire(PG_FUNCTION_ARGS)
{
	return acquire(fcinfo, true, true);
}
