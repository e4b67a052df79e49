/*-------------------------------------------------------------------------
 *
 * target.c
 *	  Talk to a target through its imported view zk_fence_remote.
 *
 * postgres_fdw has one remote transaction for each user mapping. An INSERT into the view presents
 * a token in that transaction, so later writes through the same mapping pass their guards.
 *
 * The queries run with the search path of the caller, so they qualify every name. The functions of
 * postgres_fdw are called by OID, because other roles may be able to create functions in its schema.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/pg_class.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "executor/executor.h"
#include "executor/spi.h"
#include "foreign/foreign.h"
#include "storage/lmgr.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "backend/job/remote/target.h"
#include "backend/messages.h"
#include "backend/own_locks.h"
#include "backend/written.h"
#include "common/compat.h"
#include "common/settings.h"

#define IMPORT_HINT \
	"Import the view zk_fence_remote from the target database with postgres_fdw, and name the foreign table with its schema."

static ForeignServer *
server_of(Oid foreign_table)
{
	return GetForeignServer(GetForeignTable(foreign_table)->serverid);
}

static Oid
handler_of(Oid foreign_table)
{
	return GetForeignDataWrapper(server_of(foreign_table)->fdwid)->fdwhandler;
}

static bool
has_column(Oid relation, const char *name, Oid type)
{
	return get_atttype(relation, get_attnum(relation, name)) == type;
}

static DefElem *
find_option(const List *options, const char *name)
{
	ListCell   *lc;

	foreach(lc, options)
	{
		if (strcmp(lfirst_node(DefElem, lc)->defname, name) == 0)
			return lfirst(lc);
	}
	return NULL;
}

void
zkl_target_check(Oid target)
{
	Oid			extension;

	LockRelationOid(target, AccessShareLock);
	if (get_rel_name(target) == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_TABLE),
				 errmsg("target with OID %u does not exist", target),
				 errhint("If the job drops that foreign table or its schema, import zk_fence_remote into another schema.")));

	/*
	 * The local view has the same name, and would give each server its own
	 * record.
	 */
	if (get_rel_relkind(target) != RELKIND_FOREIGN_TABLE)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("target %s is not a foreign table", zkl_qualified_name(target)),
				 errhint(IMPORT_HINT)));
	extension = getExtensionOfObject(ProcedureRelationId, handler_of(target));
	if (!OidIsValid(extension) || extension != get_extension_oid("postgres_fdw", true))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("target %s is not a foreign table of postgres_fdw", zkl_qualified_name(target)),
				 errhint(IMPORT_HINT)));
	if (!has_column(target, "resource", TEXTOID) || !has_column(target, "token", INT8OID) ||
		!has_column(target, "tick", TIMESTAMPTZOID) || !has_column(target, "passed", BOOLOID))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("target %s does not have the columns of zk_fence_remote", zkl_qualified_name(target)),
				 errhint(IMPORT_HINT)));
}

/* The name for a query. The lock keeps it from being renamed before the query runs. */
static char *
checked_name(Oid target)
{
	zkl_target_check(target);
	return zkl_qualified_name(target);
}

const char *
zkl_target_function_name(Oid target, const char *function)
{
	DefElem    *option;
	const char *schema;

	zkl_target_check(target);
	option = find_option(GetForeignTable(target)->options, "schema_name");
	schema = option != NULL ? defGetString(option) : get_namespace_name(get_rel_namespace(target));
	return strcmp(schema, "public") == 0 ? function : quote_qualified_identifier(schema, function);
}

static void
target_context(void *name)
{
	if (geterrcode() == ERRCODE_UNDEFINED_TABLE)
		errhint("The target database needs the extension zklock, or zklock-target.sql.");
	else if (geterrcode() == ERRCODE_INVALID_SQL_STATEMENT_NAME || geterrcode() == ERRCODE_DUPLICATE_PSTATEMENT)
		errhint("postgres_fdw does not work through a pooler in transaction mode. Connect the foreign server directly to the target, or to a pooler in session mode.");
	errcontext("access to target %s", (const char *) name);
}

/*
 * Runs a query with $1 = string, $2 = token and $3 = tick. Returns false if it yields no row or a
 * null. Otherwise *value is the first column of the first row.
 */
static bool
query_value(Oid target, const char *sql, const char *string, int64 token, const TimestampTz *tick, Datum *value)
{
	ErrorContextCallback context = {.previous = error_context_stack, .callback = target_context};
	Oid			types[] = {TEXTOID, INT8OID, TIMESTAMPTZOID};
	Datum		values[] = {CStringGetTextDatum(string), Int64GetDatum(token),
	TimestampTzGetDatum(tick != NULL ? *tick : 0)};
	bool		isnull = true;
	int			result;

	context.arg = zkl_qualified_name(target);
	error_context_stack = &context;
	if (!ActiveSnapshotSet())
		EnsurePortalSnapshotExists();
	result = SPI_execute_with_args(sql, lengthof(types), types, values, tick != NULL ? "   " : "  n", false, 0);
	if (result < 0)
		elog(ERROR, "could not query a target: %s", SPI_result_code_string(result));
	if (SPI_processed > 0 && SPI_tuptable != NULL)
		*value = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &isnull);
	error_context_stack = context.previous;
	return !isnull;
}

ZklTargetRow
zkl_target_last_tick(Oid target, const char *resource, TimestampTz *tick)
{
	char	   *sql = psprintf("SELECT " ZKL_TARGET_PROGRESS " FROM ONLY %s WHERE resource OPERATOR(pg_catalog.=) $1",
							   checked_name(target));
	Datum		value;
	bool		known = query_value(target, sql, resource, 0, NULL, &value);

	*tick = known ? DatumGetTimestampTz(value) : DT_NOBEGIN;
	return known ? ZKL_ROW_HAS_PROGRESS : SPI_processed > 0 ? ZKL_ROW_WITHOUT_TICK : ZKL_ROW_MISSING;
}

void
zkl_target_raise_missing_tick(const char *job, TimestampTz tick)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("the transaction in the target of job \"%s\" no longer has tick %s", job, timestamptz_to_str(tick)),
			 errdetail("The command has caught the loss of the connection to the target, or has changed the recorded tick. Its work is rolled back.")));
}

void
zkl_target_explain_wait(const char *resource)
{
	if (geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
		return;
	errdetail("The token for \"%s\" has waited for another transaction in the target. That usually belongs to a former holder of the lock, or to a second connection of this session.",
			  resource);
	errhint("Try again later. If zklock.end_former_writer is on for both holders, the next one normally ends such a transaction. Before you turn it on, or use pg_terminate_backend in the target, see \"A former holder blocks the target\" in the manual.");
}

/* The texts for a failed presentation. They are ready beforehand, because an error callback must read no catalog. */
typedef struct Presentation
{
	const char *resource;
	const char *read_only;		/* the object that is not updatable, or NULL */
	const char *remedy;			/* the command that corrects it */
} Presentation;

/* The errors of the target and of the executor name neither the token nor a remedy. */
static void
presentation_context(void *arg)
{
	const Presentation *presentation = arg;

	zkl_target_explain_wait(presentation->resource);
	if (geterrcode() == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE && presentation->read_only != NULL)
	{
		errdetail("A token is presented by an insertion into that table. The option updatable of %s is false.",
				  presentation->read_only);
		errhint("As the table's owner, run %s.", presentation->remedy);
	}
}

/* Prepares the texts for a target that is not updatable. The table's option overrides the server's. */
static void
describe_read_only(Oid target, Presentation *presentation)
{
	const ForeignServer *server = server_of(target);
	DefElem    *own = find_option(GetForeignTable(target)->options, "updatable");
	DefElem    *option = own != NULL ? own : find_option(server->options, "updatable");

	if (option == NULL || defGetBoolean(option))
		return;
	presentation->read_only = own != NULL ? "the table" : psprintf("server \"%s\"", server->servername);
	presentation->remedy = psprintf("ALTER FOREIGN TABLE %s OPTIONS (%s updatable 'true')",
									zkl_qualified_name(target), own != NULL ? "SET" : "ADD");
}

/*
 * Inserts "row", a column list and its VALUES. Returns the column "passed". With "must_pass", the view cannot
 * return false, so that value shows that the target is an ordinary table.
 */
static bool
insert_row(Oid target, const char *row, const char *resource, int64 token, const TimestampTz *tick, bool must_pass)
{
	char	   *sql = psprintf("INSERT INTO %s %s RETURNING passed", checked_name(target), row);
	Presentation presentation = {.resource = resource};
	ErrorContextCallback context = {.previous = error_context_stack, .callback = presentation_context};
	Datum		passed;
	bool		is_checked;

	describe_read_only(target, &presentation);
	context.arg = &presentation;
	error_context_stack = &context;
	is_checked = query_value(target, sql, resource, token, tick, &passed);
	error_context_stack = context.previous;
	if (!is_checked || (must_pass && !DatumGetBool(passed)))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("target %s did not check the fencing token", zkl_qualified_name(target)),
				 errhint(IMPORT_HINT)));
	return DatumGetBool(passed);
}

bool
zkl_target_present(Oid target, const char *resource, int64 token, const TimestampTz *tick, bool is_bound)
{
	const char *row = "(resource, token, tick) VALUES ($1, $2, $3)";

	if (is_bound && zkl_end_former_writer)
		row = "(resource, token, tick, passed) VALUES ($1, $2, $3, false)";
	return insert_row(target, row, resource, token, tick, tick == NULL);
}

bool
zkl_target_take_tick(const ZklTickRequest *request)
{
	const ZklTickPlace *place = &request->place;
	const TimestampTz *progress = place->is_behind ? NULL : &request->tick;

	return zkl_target_present(request->target, request->job, request->token, progress, true) &&
		(place->reopened == NULL ||
		 zkl_target_present(request->target, place->reopened, request->token, &place->proof, false));
}

bool
zkl_target_present_again(Oid target, const char *resource, int64 token)
{
	return insert_row(target, "(resource, token, passed) VALUES ($1, $2, true)", resource, token, NULL, false);
}

/* Finds the member of postgres_fdw that has this name, and no argument or one of this type. */
static Oid
fdw_function(const char *name, Oid argument)
{
	Oid			extension = get_extension_oid("postgres_fdw", false);
	CatCList   *candidates = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	Oid			function = InvalidOid;

	for (int i = 0; i < candidates->n_members; i++)
	{
		Form_pg_proc form = (Form_pg_proc) GETSTRUCT(&candidates->members[i]->tuple);

		if ((form->pronargs == 0 || (form->pronargs == 1 && form->proargtypes.values[0] == argument)) &&
			getExtensionOfObject(ProcedureRelationId, form->oid) == extension)
			function = form->oid;
	}
	ReleaseSysCacheList(candidates);
	if (!OidIsValid(function))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("a job in mode \"target\" needs version 1.1 or later of the extension postgres_fdw"),
				 errdetail("The extension has no function %s.", name),
				 errhint("Run ALTER EXTENSION postgres_fdw UPDATE in this database.")));
	return function;
}

/* Returns the rows of postgres_fdw_get_connections(), in the memory of "context". */
static ReturnSetInfo
list_connections(ExprContext *context)
{
	LOCAL_FCINFO(call, 1);
	ReturnSetInfo result = {.type = T_ReturnSetInfo, .allowedModes = SFRM_Materialize, .returnMode = SFRM_ValuePerCall};
	FmgrInfo	function;

	result.econtext = context;
	fmgr_info(fdw_function("postgres_fdw_get_connections", BOOLOID), &function);
	InitFunctionCallInfoData(*call, &function, function.fn_nargs, InvalidOid, NULL, (Node *) &result);

	/* Version 1.2 has the argument check_conn. */
	call->args[0].value = BoolGetDatum(false);
	call->args[0].isnull = false;
	(void) FunctionCallInvoke(call);
	if (result.returnMode != SFRM_Materialize || result.setResult == NULL)
		elog(ERROR, "postgres_fdw_get_connections did not return a materialized set");
	return result;
}

int64
zkl_target_connections(Oid target)
{
	ExprContext *context = CreateStandaloneExprContext();
	ReturnSetInfo connections;
	TupleTableSlot *row;
	const char *server;
	int64		count = 0;

	zkl_target_check(target);
	server = server_of(target)->servername;
	connections = list_connections(context);
	row = MakeSingleTupleTableSlot(connections.setDesc, &TTSOpsMinimalTuple);
	while (tuplestore_gettupleslot(connections.setResult, true, false, row))
	{
		bool		isnull;
		Datum		server_name = slot_getattr(row, 1, &isnull);

		if (!isnull && strcmp(TextDatumGetCString(server_name), server) == 0)
			count++;
	}
	ExecDropSingleTupleTableSlot(row);
	tuplestore_end(connections.setResult);
	FreeExprContext(context, true);
	return count;
}

void
zkl_target_disconnect(Oid target)
{
	zkl_target_check(target);
	(void) OidFunctionCall1(fdw_function("postgres_fdw_disconnect", TEXTOID),
							CStringGetTextDatum(server_of(target)->servername));
}

/* Would a write to this relation commit apart from the transaction at the server? */
static bool
commits_separately(Oid relation, Oid server)
{
	switch (get_rel_relkind(relation))
	{
		case RELKIND_FOREIGN_TABLE:
			return server_of(relation)->serverid != server;
		case RELKIND_RELATION:
		case RELKIND_MATVIEW:

			/*
			 * Creating a temporary table writes to the catalogs. Reading a
			 * large object takes the same lock as writing one, but assigns no
			 * transaction ID.
			 */
			if (IsCatalogRelationOid(relation))
				return relation == LargeObjectRelationId && TransactionIdIsValid(GetTopTransactionIdIfAny());
			return get_rel_persistence(relation) != RELPERSISTENCE_TEMP;
		default:
			return false;
	}
}

/* Returns such a relation that this transaction has locked for writing, and sets *modes. Or returns InvalidOid. */
static Oid
find_other_write(Oid server, LOCKMASK *modes)
{
	const LOCKMASK writing = LOCKBIT_ON(RowExclusiveLock) | LOCKBIT_ON(ExclusiveLock) | LOCKBIT_ON(AccessExclusiveLock);
	const List *locks = zkl_own_locks();

	for (int i = 0; i < list_length(locks); i++)
	{
		const ZklOwnLock *lock = list_nth(locks, i);

		if (lock->tag.locktag_type == LOCKTAG_RELATION && (lock->modes & writing) != 0 &&
			commits_separately(lock->tag.locktag_field2, server))
		{
			*modes = lock->modes;
			return lock->tag.locktag_field2;
		}
	}
	return InvalidOid;
}

/* Has this transaction changed the relation's row in pg_class, as TRUNCATE does? */
static bool
is_redefined(Oid relation)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relation));
	bool		is_own;

	if (!HeapTupleIsValid(tuple))
		return true;
	is_own = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple->t_data));
	ReleaseSysCache(tuple);
	return is_own;
}

/*
 * Can locks of these modes on the relation stand for a write? A local write needs a transaction ID. A remote
 * one, such as TRUNCATE, leaves no other trace.
 */
static bool
may_have_written(Oid relation, LOCKMASK modes)
{
	if (get_rel_relkind(relation) == RELKIND_FOREIGN_TABLE)
		return true;
	if ((modes & LOCKBIT_ON(RowExclusiveLock)) == 0)
		return is_redefined(relation);
	return TransactionIdIsValid(GetTopTransactionIdIfAny());
}

/* The command can catch the refusal. Its tick would then be done without that work. */
static bool has_refused_dblink = false;

static void
refuse_dblink(void)
{
	has_refused_dblink = true;
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("a job in mode \"target\" cannot call dblink_exec"),
			 errdetail("That write would not commit together with the tick, so it could be repeated."),
			 errhint("To call a procedure in the target, use zk_job_run_remote. "
					 "If the work is safe to repeat, use the mode \"retry\". "
					 "Send a statement that writes nothing, such as SET, with the function dblink.")));
}

void
zkl_target_forbid_dblink(void)
{
	has_refused_dblink = false;
	zkl_before_dblink_exec = refuse_dblink;
}

void
zkl_target_refuse_other_writes(Oid target, const char *job)
{
	Oid			relation;
	LOCKMASK	modes = 0;

	/* Deferred triggers can write too, so they must fire before the check. */
	if (SPI_execute("SET CONSTRAINTS ALL IMMEDIATE", false, 0) < 0)
		elog(ERROR, "could not fire deferred triggers");
	if (has_refused_dblink)
		refuse_dblink();
	zkl_target_check(target);
	relation = find_other_write(server_of(target)->serverid, &modes);
	if (OidIsValid(relation) && !may_have_written(relation, modes))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("job \"%s\" locks %s, which is not in its target", job, zkl_qualified_name(relation)),
				 errdetail("zklock finds a job's writes by their locks, so it refuses the modes ROW EXCLUSIVE, EXCLUSIVE and ACCESS EXCLUSIVE."),
				 errhint("Remove the statement that takes the lock. To exclude other writers, LOCK in SHARE ROW EXCLUSIVE mode.")));
	if (OidIsValid(relation))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("job \"%s\" writes to %s, which is not in its target", job, zkl_qualified_name(relation)),
				 errdetail("That write would not commit together with the tick."),
				 errhint("Write only to the target and to temporary tables. Use a separate job for each destination database.")));
	if (zkl_target_connections(target) > 1)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("job \"%s\" reaches its target through a second user mapping", job),
				 errdetail("The second remote transaction would not commit together with the tick."),
				 errhint("Views and SECURITY DEFINER functions use the user mapping of their owner. Call the job as that owner, or give the view the option security_invoker.")));
}
