/*-------------------------------------------------------------------------
 *
 * exempt.c
 *	  Recognize statements that do nothing but call lock functions.
 *
 * Such a statement passes while a loss is not acknowledged, because it is how a client
 * acknowledges the loss. The check reads the plan, in these terms:
 *
 *	argument	an expression that reads no table; see backend/expression.c. An immutable one
 *				passes too, because the planner might have evaluated it as well. A statement
 *				inside such a function is checked like any other, except as described below.
 *	call		one of ZKL_LOCK_FUNCTIONS with such arguments.
 *	result		a call, the column of a call in FROM, or a built-in immutable operation whose
 *				operands are all results: IS NOT NULL, NOT, a cast, cardinality().
 *
 * Each output column must be a result. FROM is absent, or has one item that consists of calls;
 * that is how JDBC and psycopg call a function. A LIMIT may follow. Any other node is refused.
 *
 * Some of PostgreSQL's own functions are written in SQL, such as round(numeric). The planner evaluates
 * a call with constant arguments by running the function's body as a statement. That statement passes
 * too if it is a single expression that reads no table.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "optimizer/optimizer.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#include "backend/expression.h"
#include "backend/functions.h"
#include "backend/guard/exempt.h"
#include "common/compat.h"

#define ADDRESS(f)	f,

static bool are_results(const List *nodes, List **calls);

bool
zkl_is_lock_function(Oid function)
{
	static const PGFunction lock_functions[] = {ZKL_LOCK_FUNCTIONS(ADDRESS)};
	FmgrInfo	flinfo;

	fmgr_info(function, &flinfo);
	for (int i = 0; i < lengthof(lock_functions); i++)
		if (flinfo.fn_addr == lock_functions[i])
			return true;
	return false;
}

/* zklock-run tests its token in the argument of zk_job_end, which a later loss must not cancel. */
static bool
is_token_function(Oid function, Oid extension)
{
	FmgrInfo	flinfo;

	fmgr_info(function, &flinfo);
	return flinfo.fn_addr == zkl_fencing_token;
}

static const ZklOwnFunctions own = {.contains = is_token_function};

/* "node" can be NULL. */
static bool
is_argument(Node *node)
{
	return (zkl_reads_no_table(node, &own) || !contain_mutable_functions(node)) && !contain_var_clause(node);
}

static bool
are_arguments(const List *nodes)
{
	for (int i = 0; i < list_length(nodes); i++)
		if (!is_argument(list_nth(nodes, i)))
			return false;
	return true;
}

static bool
is_call(const Node *node)
{
	const FuncExpr *call = (const FuncExpr *) node;

	return IsA(node, FuncExpr) && zkl_is_lock_function(call->funcid) && are_arguments(call->args);
}

static bool
is_builtin_immutable(Oid function)
{
	return function < FirstUnpinnedObjectId && func_volatile(function) == PROVOLATILE_IMMUTABLE;
}

/* The further arguments of a cast are constants, such as the length in varchar(30). */
static const List *
operands_of(const FuncExpr *call)
{
	if (call->funcformat == COERCE_EXPLICIT_CAST || call->funcformat == COERCE_IMPLICIT_CAST)
		return list_make1(linitial(call->args));
	return call->args;
}

/* Appends the calls that it finds to *calls. */
static bool
is_result(Node *node, List **calls)
{
	check_stack_depth();
	if (is_call(node))
	{
		*calls = lappend(*calls, node);
		return true;
	}
	switch (nodeTag(node))
	{
		case T_Var:
			return true;
		case T_NullTest:
			return is_result((Node *) ((NullTest *) node)->arg, calls);
		case T_BooleanTest:
			return is_result((Node *) ((BooleanTest *) node)->arg, calls);
		case T_RelabelType:
			return is_result((Node *) ((RelabelType *) node)->arg, calls);
		case T_CoerceViaIO:
			/* The input function of another type may be a user's. */
			return exprType(node) < FirstUnpinnedObjectId && is_result((Node *) ((CoerceViaIO *) node)->arg, calls);
		case T_ArrayCoerceExpr:
			return zkl_reads_no_table((Node *) ((ArrayCoerceExpr *) node)->elemexpr, &own) &&
				is_result((Node *) ((ArrayCoerceExpr *) node)->arg, calls);
		case T_BoolExpr:
			return are_results(((BoolExpr *) node)->args, calls);
		case T_FuncExpr:
			return is_builtin_immutable(((FuncExpr *) node)->funcid) &&
				are_results(operands_of((FuncExpr *) node), calls);
		case T_OpExpr:
			return is_builtin_immutable(((OpExpr *) node)->opfuncid) &&
				are_results(((OpExpr *) node)->args, calls);
		default:
			return false;
	}
}

static bool
are_results(const List *nodes, List **calls)
{
	for (int i = 0; i < list_length(nodes); i++)
		if (!is_result(list_nth(nodes, i), calls))
			return false;
	return true;
}

/* Returns the calls of a plan node that does nothing else. Otherwise returns NIL. */
static List *
list_calls(const Plan *plan)
{
	List	   *calls = NIL;

	if (plan->lefttree != NULL || plan->qual != NIL)
		return NIL;
	if (IsA(plan, FunctionScan))
	{
		const List *functions = ((const FunctionScan *) plan)->functions;

		for (int i = 0; i < list_length(functions); i++)
		{
			Node	   *call = list_nth_node(RangeTblFunction, functions, i)->funcexpr;

			if (!is_call(call))
				return NIL;
			calls = lappend(calls, call);
		}
	}
	else if (!IsA(plan, Result) || ((const Result *) plan)->resconstantqual != NULL)
		return NIL;
	for (int i = 0; i < list_length(plan->targetlist); i++)
		if (!is_result((Node *) list_nth_node(TargetEntry, plan->targetlist, i)->expr, &calls))
			return NIL;
	return calls;
}

/* Is the plan a select list of calls, with no operation on their results? */
static bool
is_plain_select_list(const Plan *plan, const List *calls)
{
	if (!IsA(plan, Result) || list_length(plan->targetlist) != list_length(calls))
		return false;
	for (int i = 0; i < list_length(plan->targetlist); i++)
		if (list_nth_node(TargetEntry, plan->targetlist, i)->expr != list_nth(calls, i))
			return false;
	return true;
}

/* Does the query have a table, view, join or subquery? The planner may have removed its node. */
static bool
has_other_source(const PlannedStmt *stmt)
{
	for (int i = 0; i < list_length(stmt->rtable); i++)
	{
		RTEKind		kind = list_nth_node(RangeTblEntry, stmt->rtable, i)->rtekind;

		if (i > 0 || (kind != RTE_FUNCTION && kind != RTE_RESULT))
			return true;
	}
	return false;
}

static bool
has_computed_argument(const FuncExpr *call)
{
	for (int i = 0; i < list_length(call->args); i++)
	{
		Node	   *argument = list_nth(call->args, i);

		while (IsA(argument, RelabelType))
			argument = (Node *) ((RelabelType *) argument)->arg;
		if (!IsA(argument, Const) && !IsA(argument, Param))
			return true;
	}
	return false;
}

/*
 * Has the planner inlined a user's SQL function outside of the arguments? Such a function leaves
 * only a dependency of the plan. If an argument is computed at run time, the dependency may
 * belong to it, and this returns false. That is safe, since the inlined body has been checked.
 */
static bool
has_inlined_function(const PlannedStmt *stmt, const List *calls)
{
	for (int i = 0; i < list_length(stmt->invalItems); i++)
	{
		const PlanInvalItem *item = list_nth_node(PlanInvalItem, stmt->invalItems, i);
		bool		explained = item->cacheId != PROCOID;

		for (int j = 0; j < list_length(calls) && !explained; j++)
		{
			const FuncExpr *call = list_nth_node(FuncExpr, calls, j);

			explained = item->hashValue == GetSysCacheHashValue1(PROCOID, ObjectIdGetDatum(call->funcid)) ||
				has_computed_argument(call);
		}
		if (!explained)
			return true;
	}
	return false;
}

bool
zkl_query_is_exempt(const PlannedStmt *stmt)
{
	const Plan *plan = stmt->planTree;
	List	   *calls;
	bool		exempt;

	if (stmt->commandType != CMD_SELECT || stmt->hasModifyingCTE || stmt->subplans != NIL)
		return false;
	if (IsA(plan, Limit) && is_argument(((const Limit *) plan)->limitCount) &&
		is_argument(((const Limit *) plan)->limitOffset))
		plan = plan->lefttree;
	calls = list_calls(plan);
	if (calls == NIL)
		return false;

	/*
	 * Programs rely on a plain select list even if a view or SQL function
	 * hides it.
	 */
	exempt = is_plain_select_list(stmt->planTree, calls) ||
		(!has_other_source(stmt) && !has_inlined_function(stmt, calls));
	list_free(calls);
	return exempt;
}

bool
zkl_is_simple_function_body(const QueryDesc *query)
{
	const PlannedStmt *stmt = query->plannedstmt;
	const Plan *plan = stmt->planTree;

	if (query->dest == NULL || query->dest->mydest != DestSQLFunction)
		return false;
	if (stmt->commandType != CMD_SELECT || stmt->subplans != NIL)
		return false;
	if (!IsA(plan, Result) || plan->lefttree != NULL || ((const Result *) plan)->resconstantqual != NULL)
		return false;
	return !has_other_source(stmt) && zkl_reads_no_table((Node *) plan->targetlist, &own);
}

bool
zkl_call_is_exempt(const Node *stmt)
{
	return IsA(stmt, CallStmt) && is_call((const Node *) ((const CallStmt *) stmt)->funcexpr);
}
