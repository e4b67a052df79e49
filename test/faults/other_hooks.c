/*-------------------------------------------------------------------------
 *
 * other_hooks.c
 *	  Use the hooks for statements, functions, object access and the log, as an auditing library does.
 *
 * hooks_seen() returns three counts: the calls of the function "audited", the created tables, and the
 * warnings that went to the log. Four more count the calls of the hooks ExecutorStart, ExecutorRun,
 * ExecutorFinish and ProcessUtility for statements that contain the word "watched". It then resets all.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "executor/executor.h"
#include "fmgr.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

#include "common/compat.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

PG_FUNCTION_INFO_V1(hooks_seen);

static needs_fmgr_hook_type prev_needs_fmgr;
static fmgr_hook_type prev_fmgr;
static object_access_hook_type prev_object_access;
static emit_log_hook_type prev_emit_log;
static ExecutorStart_hook_type next_start;
static ExecutorRun_hook_type next_run;
static ExecutorFinish_hook_type next_finish;
static ProcessUtility_hook_type next_utility;
static Oid	audited;
static int	calls;
static int	tables;
static int	warnings;
static int	starts;
static int	runs;
static int	finishes;
static int	utilities;

static bool
needs_fmgr(Oid function)
{
	const char *name = get_func_name(function);

	if (name != NULL && strcmp(name, "audited") == 0)
		audited = function;
	return function == audited || (prev_needs_fmgr && prev_needs_fmgr(function));
}

static void
count_call(FmgrHookEventType event, FmgrInfo *flinfo, Datum *private)
{
	calls += event == FHET_START && flinfo->fn_oid == audited;
	if (prev_fmgr)
		prev_fmgr(event, flinfo, private);
}

static void
count_table(ObjectAccessType access, Oid catalog, Oid object, int column, void *arg)
{
	tables += access == OAT_POST_CREATE && catalog == RelationRelationId && column == 0;
	if (prev_object_access)
		prev_object_access(access, catalog, object, column, arg);
}

static void
count_warning(ErrorData *edata)
{
	warnings += edata->elevel == WARNING;
	if (prev_emit_log)
		prev_emit_log(edata);
}

static bool
is_watched(const char *statement)
{
	return statement != NULL && strstr(statement, "watched") != NULL;
}

static void
count_start(QueryDesc *queryDesc, int eflags)
{
	starts += is_watched(queryDesc->sourceText);
	next_start(queryDesc, eflags);
}

static void
count_run(ZKL_EXECUTOR_RUN_PARAMS)
{
	runs += is_watched(queryDesc->sourceText);
	next_run(ZKL_EXECUTOR_RUN_ARGS);
}

static void
count_finish(QueryDesc *queryDesc)
{
	finishes += is_watched(queryDesc->sourceText);
	next_finish(queryDesc);
}

static void
count_utility(PlannedStmt *pstmt, const char *queryString, bool readOnlyTree, ProcessUtilityContext context,
			  ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *qc)
{
	utilities += is_watched(queryString);
	next_utility(pstmt, queryString, readOnlyTree, context, params, queryEnv, dest, qc);
}

Datum
hooks_seen(PG_FUNCTION_ARGS)
{
	char	   *counts = psprintf("%d %d %d %d %d %d %d", calls, tables, warnings, starts, runs, finishes, utilities);

	calls = tables = warnings = starts = runs = finishes = utilities = 0;
	PG_RETURN_TEXT_P(cstring_to_text(counts));
}

void
_PG_init(void)
{
	prev_needs_fmgr = needs_fmgr_hook;
	needs_fmgr_hook = needs_fmgr;
	prev_fmgr = fmgr_hook;
	fmgr_hook = count_call;
	prev_object_access = object_access_hook;
	object_access_hook = count_table;
	prev_emit_log = emit_log_hook;
	emit_log_hook = count_warning;
	next_start = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = count_start;
	next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
	ExecutorRun_hook = count_run;
	next_finish = ExecutorFinish_hook ? ExecutorFinish_hook : standard_ExecutorFinish;
	ExecutorFinish_hook = count_finish;
	next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = count_utility;
}
