/*-------------------------------------------------------------------------
 *
 * statements.c
 *	  Divide a remote job's command into statements, by what each needs in the target.
 *
 * PostgreSQL's own parser and scanner read the text, so strings, quoted names and comments stay text.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "parser/scanner.h"
#include "tcop/utility.h"

#include "backend/job/remote/statements.h"
#include "backend/link/grammar.h"
#include "common/compat.h"

#define TICK_PARAMETER	"$1"

typedef struct Scanner
{
	const char *text;
	core_yyscan_t state;
	core_yy_extra_type extra;
	core_YYSTYPE value;
	int			token;			/* a punctuation mark is its own token */
	const char *at;				/* where that token begins */
} Scanner;

static void
begin_scan(Scanner *scanner, const char *text)
{
	scanner->text = text;
	scanner->state = scanner_init(text, &scanner->extra, &ScanKeywords, ScanKeywordTokens);
}

/* Returns false at the end of the text. */
static bool
next_token(Scanner *scanner)
{
	YYLTYPE		offset = 0;

	scanner->token = core_yylex(&scanner->value, &offset, scanner->state);
	scanner->at = scanner->text + offset;
	return scanner->token != 0;
}

static bool
token_begins_with(const Scanner *scanner, const char *word)
{
	return pg_strncasecmp(scanner->at, word, strlen(word)) == 0;
}

static bool
has_option(const List *options, const char *name)
{
	for (int i = 0; i < list_length(options); i++)
		if (strcmp(list_nth_node(DefElem, options, i)->defname, name) == 0)
			return true;
	return false;
}

/* Does PostgreSQL refuse the statement in a routine, whatever its objects are? */
static bool
is_never_in_routine(Node *node)
{
	switch (nodeTag(node))
	{
		case T_VacuumStmt:
			return castNode(VacuumStmt, node)->is_vacuumcmd;
		case T_IndexStmt:
			return castNode(IndexStmt, node)->concurrent;
		case T_DropStmt:
			return castNode(DropStmt, node)->concurrent;
		case T_ReindexStmt:
			return castNode(ReindexStmt, node)->relation == NULL ||
				has_option(castNode(ReindexStmt, node)->params, "concurrently");
		case T_AlterTableStmt:
			{
				const AlterTableCmd *first = linitial(castNode(AlterTableStmt, node)->cmds);

				return first->subtype == AT_DetachPartition && castNode(PartitionCmd, first->def)->concurrent;
			}
		case T_DiscardStmt:
			return castNode(DiscardStmt, node)->target == DISCARD_ALL;
		case T_AlterSystemStmt:
		case T_CreatedbStmt:
		case T_DropdbStmt:
		case T_CreateTableSpaceStmt:
		case T_DropTableSpaceStmt:
			return true;
		default:
			return false;
	}
}

/* Does that depend on its options, or on its objects, as for a partitioned table? Not each version has each tag. */
static bool
is_not_always_in_routine(Node *node)
{
	static const char *const tags[] = {"REINDEX", "CLUSTER", "REPACK", "ALTER DATABASE", "CREATE SUBSCRIPTION",
	"ALTER SUBSCRIPTION", "DROP SUBSCRIPTION"};

	for (int i = 0; i < lengthof(tags); i++)
		if (strcmp(CreateCommandName(node), tags[i]) == 0)
			return true;
	return false;
}

static ZklStatementKind
kind_of_select(const SelectStmt *select)
{
	const List *queries = select->withClause != NULL ? select->withClause->ctes : NIL;

	while (select->larg != NULL)
		select = select->larg;
	if (select->intoClause != NULL)
		return ZKL_STATEMENT_SELECT_INTO;
	for (int i = 0; i < list_length(queries); i++)
		if (!IsA(list_nth_node(CommonTableExpr, queries, i)->ctequery, SelectStmt))
			return ZKL_STATEMENT_RETURNING;
	return ZKL_STATEMENT_QUERY;
}

static ZklStatementKind
kind_of_write(bool has_returning)
{
	return has_returning ? ZKL_STATEMENT_RETURNING : ZKL_STATEMENT_PLAIN;
}

/* Several statements share a transaction, as they do in one message of a client. So few of them go alone. */
static ZklStatementKind
kind_of(Node *node, bool is_whole_command)
{
	if (is_never_in_routine(node) || (is_whole_command && is_not_always_in_routine(node)))
		return ZKL_STATEMENT_ALONE;
	switch (nodeTag(node))
	{
		case T_SelectStmt:
			return kind_of_select(castNode(SelectStmt, node));
		case T_InsertStmt:
			return kind_of_write(ZKL_HAS_RETURNING(castNode(InsertStmt, node)));
		case T_UpdateStmt:
			return kind_of_write(ZKL_HAS_RETURNING(castNode(UpdateStmt, node)));
		case T_DeleteStmt:
			return kind_of_write(ZKL_HAS_RETURNING(castNode(DeleteStmt, node)));
		case T_MergeStmt:
			return kind_of_write(ZKL_MERGE_HAS_RETURNING(castNode(MergeStmt, node)));
		case T_LockStmt:
		case T_VariableSetStmt:
		case T_ConstraintsSetStmt:
		case T_ListenStmt:
		case T_NotifyStmt:
		case T_UnlistenStmt:
		case T_CheckPointStmt:
			return ZKL_STATEMENT_EARLY;
		case T_CallStmt:
		case T_DoStmt:
			return ZKL_STATEMENT_ROUTINE;
		case T_TransactionStmt:
			return ZKL_STATEMENT_COMMIT;
		default:
			return ZKL_STATEMENT_PLAIN;
	}
}

static List *
append_statement(List *statements, const char *text, Node *node, ZklStatementKind kind)
{
	ZklStatement *statement = palloc(sizeof(ZklStatement));

	statement->kind = kind;
	statement->text = text;
	statement->node = node;
	return node != NULL && IsA(node, VariableShowStmt) ? statements : lappend(statements, statement);
}

/* Does the scanner stand at a statement that takes no snapshot? */
static bool
begins_early_statement(const Scanner *scanner)
{
	static const char *const keywords[] = {"lock", "set", "reset", "show", "listen", "notify", "unlisten",
	"checkpoint"};

	for (int i = 0; i < lengthof(keywords); i++)
		if (token_begins_with(scanner, keywords[i]))
			return true;
	return false;
}

/* Only the target knows the command's syntax. Its first statements must still be able to precede the snapshot. */
static List *
divide_unparsed(const char *source)
{
	List	   *statements = NIL;
	const char *rest = source;
	Scanner		scanner;

	begin_scan(&scanner, source);
	while (next_token(&scanner) && begins_early_statement(&scanner))
	{
		char	   *text;
		List	   *parsed;

		while (next_token(&scanner) && scanner.token != ';')
			continue;
		if (scanner.token != ';')
			break;
		text = pnstrdup(rest, scanner.at - rest);
		if (!zkl_try_to_parse(text, &parsed))
			break;
		statements = append_statement(statements, text, linitial_node(RawStmt, parsed)->stmt, ZKL_STATEMENT_EARLY);
		rest = scanner.at + 1;
	}
	scanner_finish(scanner.state);
	return append_statement(statements, rest, NULL, ZKL_STATEMENT_PLAIN);
}

List *
zkl_statements_of(const ZklCommand *command)
{
	List	   *statements = NIL;
	int			working = 0;

	if (command->statements == NIL)
		return divide_unparsed(command->source);
	for (int i = 0; i < list_length(command->statements); i++)
		working += !IsA(list_nth_node(RawStmt, command->statements, i)->stmt, VariableSetStmt);
	for (int i = 0; i < list_length(command->statements); i++)
	{
		const RawStmt *raw = list_nth_node(RawStmt, command->statements, i);
		char	   *text = zkl_command_text(command, raw);

		statements = append_statement(statements, text, raw->stmt, kind_of(raw->stmt, working == 1));
	}
	return statements;
}

bool
zkl_statements_have(const List *statements, ZklStatementKind kind)
{
	for (int i = 0; i < list_length(statements); i++)
		if (((const ZklStatement *) list_nth(statements, i))->kind == kind)
			return true;
	return false;
}

static const VariableSetStmt *
as_set(const ZklStatement *statement)
{
	return statement->node != NULL && IsA(statement->node, VariableSetStmt) ?
		castNode(VariableSetStmt, statement->node) : NULL;
}

void
zkl_statements_refuse_hidden_commit(const ZklCommand *command)
{
	List	   *statements = zkl_statements_of(command);
	bool		has_open_work = false;

	for (int i = 0; i < list_length(statements); i++)
	{
		const ZklStatement *statement = list_nth(statements, i);

		if (statement->kind == ZKL_STATEMENT_ALONE && has_open_work)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("%s cannot share a transaction with the statements before it in the command of job \"%s\"",
							CreateCommandName(statement->node), command->job),
					 errdetail("Those statements would commit first, and a retry would run them again."),
					 errhint("Give that statement a job of its own, or put COMMIT before it if the earlier ones are safe to repeat.")));
		if (statement->kind == ZKL_STATEMENT_COMMIT)
			has_open_work = false;
		else if (statement->kind != ZKL_STATEMENT_ALONE && as_set(statement) == NULL)
			has_open_work = true;
	}
}

bool
zkl_statement_sets(const ZklStatement *statement, const char *setting)
{
	const VariableSetStmt *set = as_set(statement);

	return set != NULL && set->name != NULL && pg_strcasecmp(set->name, setting) == 0;
}

bool
zkl_statement_resets_all(const ZklStatement *statement)
{
	return as_set(statement) != NULL && as_set(statement)->kind == VAR_RESET_ALL;
}

bool
zkl_statement_sets_isolation(const ZklStatement *statement)
{
	return zkl_statement_sets(statement, "transaction_isolation") ||
		(zkl_statement_sets(statement, "TRANSACTION") && has_option(as_set(statement)->args, "transaction_isolation"));
}

const char *
zkl_statement_access_mode(const ZklStatement *statement)
{
	const List *options = zkl_statement_sets(statement, "TRANSACTION") ? as_set(statement)->args : NIL;
	const char *mode = zkl_statement_sets(statement, "transaction_read_only") ? statement->text : NULL;

	for (int i = 0; i < list_length(options); i++)
	{
		const DefElem *option = list_nth_node(DefElem, options, i);

		if (strcmp(option->defname, "transaction_read_only") == 0)
			mode = intVal(&castNode(A_Const, option->arg)->val) != 0 ?
				"SET TRANSACTION READ ONLY" : "SET TRANSACTION READ WRITE";
	}
	return mode;
}

char *
zkl_statement_bind(const ZklStatement *statement, const char *tick)
{
	const char *copied = statement->text;
	StringInfoData bound;
	Scanner		scanner;

	initStringInfo(&bound);
	begin_scan(&scanner, statement->text);
	while (next_token(&scanner))
	{
		if (!token_begins_with(&scanner, TICK_PARAMETER) || scanner.value.ival != 1)
			continue;
		appendBinaryStringInfo(&bound, copied, (int) (scanner.at - copied));
		appendStringInfo(&bound, "(%s)", tick);
		copied = scanner.at + strlen(TICK_PARAMETER);
	}
	scanner_finish(scanner.state);
	appendStringInfoString(&bound, copied);
	return bound.data;
}

ZklCallText
zkl_statement_divide_call(const char *text, const FuncCall *call)
{
	ZklCallText parts = {0};
	Scanner		scanner;

	begin_scan(&scanner, text);
	while (next_token(&scanner) && scanner.token != '(')
		continue;
	parts.procedure = pnstrdup(text, scanner.at - text);
	for (int i = 0; i < list_length(call->args); i++)
	{
		const char *start;
		int			depth = 0;

		(void) next_token(&scanner);
		if (call->func_variadic && i == list_length(call->args) - 1)
			(void) next_token(&scanner);
		if (IsA(list_nth(call->args, i), NamedArgExpr))
		{
			(void) next_token(&scanner);
			(void) next_token(&scanner);
		}
		for (start = scanner.at; scanner.token != 0; (void) next_token(&scanner))
		{
			if (depth == 0 && (scanner.token == ',' || scanner.token == ')'))
				break;
			depth += (scanner.token == '(' || scanner.token == '[') - (scanner.token == ')' || scanner.token == ']');
		}
		parts.arguments = lappend(parts.arguments, pnstrdup(start, scanner.at - start));
	}
	scanner_finish(scanner.state);
	return parts;
}
