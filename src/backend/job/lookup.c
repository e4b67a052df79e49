/*-------------------------------------------------------------------------
 *
 * lookup.c
 *	  Find out, without running it, whether the procedure of a job's command exists.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "parser/analyze.h"
#include "parser/parse_param.h"
#include "utils/snapmgr.h"

#include "backend/job/command.h"
#include "backend/trial.h"
#include "common/compat.h"

#define LOCK_TIMEOUT_MS 100

/* A null resolves as a literal does, but calls no input function. That could run the check of a domain. */
static bool
replace_literals(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, A_Const) && IsA(&((A_Const *) node)->val, String))
		((A_Const *) node)->isnull = true;
	return raw_expression_tree_walker(node, replace_literals, context);
}

/* Raises the error of the statement's parse analysis. That refuses a subquery, but locks the table of a row type. */
static void
analyze(void *argument)
{
	const ZklCommand *command = argument;
	CallStmt   *call = copyObject((CallStmt *) linitial_node(RawStmt, command->statements)->stmt);
	ParseState *state = make_parsestate(NULL);
	Oid			tick_type = TIMESTAMPTZOID;

	(void) replace_literals((Node *) call->funccall->args, NULL);
	state->p_sourcetext = command->source;
	setup_parse_fixed_parameters(state, &tick_type, 1);
	PushActiveSnapshot(GetTransactionSnapshot());
	(void) transformStmt(state, (Node *) call);
	PopActiveSnapshot();
}

const char *
zkl_command_find_fault(const ZklCommand *command)
{
	ErrorData  *error;

	if (list_length(command->statements) != 1 || !IsA(linitial_node(RawStmt, command->statements)->stmt, CallStmt))
		return NULL;
	error = zkl_trial(analyze, unconstify(ZklCommand *, command), LOCK_TIMEOUT_MS);
	if (error == NULL)
		return NULL;
	return error->sqlerrcode == ERRCODE_UNDEFINED_FUNCTION || error->sqlerrcode == ERRCODE_AMBIGUOUS_FUNCTION ||
		error->sqlerrcode == ERRCODE_WRONG_OBJECT_TYPE || error->sqlerrcode == ERRCODE_INVALID_SCHEMA_NAME ?
		error->message : NULL;
}
