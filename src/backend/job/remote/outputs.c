/*-------------------------------------------------------------------------
 *
 * outputs.c
 *	  Call a procedure in a block, even if it has output parameters.
 *
 * Only a CALL in the block's own text can commit, and PL/pgSQL wants a variable there for each output parameter, even
 * for one that has a default. So the target's catalog is asked for the parameters first. PostgreSQL still chooses the
 * procedure. The variables have the types of its parameters, or, if those are not certain, of the arguments.
 *
 * The command can change what the name means, in ways that no lookup foresees. So the block checks the assumptions just
 * before the CALL, and fails if they do not hold.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"

#include "backend/job/remote/remote.h"
#include "backend/link/template.h"

/* Equal for two procedures p if they have the same parameters and defaults, wherever those stood in a statement. */
#define SIGNATURE \
	"pg_catalog.hashtextextended(pg_catalog.regexp_replace(" \
	"  ROW(p.proargtypes, p.proallargtypes, p.proargmodes, p.proargnames, p.proargdefaults)::pg_catalog.text " \
	"  COLLATE pg_catalog.\"C\", ':location -?[0-9]+', '', 'g'), 0)"

/*
 * The parameters of each procedure with the name, in order. One without parameters has a row of nulls. A procedure
 * counts if its schema is on the path, or if none is, because a function in the command can change the path. An earlier
 * schema hides a procedure that has the same parameter types.
 */
static const char *const find_parameters =
"WITH named AS ("
"  SELECT p.*, array_position({path}::name[], nspname) AS place "
"  FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace "
"  WHERE proname = {name} AND prokind = 'p' AND (nspname = {schema}) IS NOT FALSE) "
"SELECT p.oid, coalesce(proargmodes[i], 'i'), nullif(proargnames[i], ''), "
"  CASE WHEN typtype <> 'p' THEN format_type(a.type, -1) END, pg_get_function_arg_default(p.oid, i::int), i, "
SIGNATURE " "
"FROM named p "
"LEFT JOIN LATERAL unnest(coalesce(proallargtypes, proargtypes::oid[])) WITH ORDINALITY a (type, i) ON true "
"LEFT JOIN pg_type t ON t.oid = a.type "
"WHERE NOT EXISTS (SELECT FROM named o "
"  WHERE o.place IS NOT NULL AND (p.place IS NULL OR (o.place < p.place AND o.proargtypes = p.proargtypes))) "
"ORDER BY p.oid, i";

enum
{
	PARAMETER_PROCEDURE,
	PARAMETER_MODE,
	PARAMETER_NAME,
	PARAMETER_TYPE,				/* null for a pseudo-type */
	PARAMETER_DEFAULT,
	PARAMETER_NUMBER,
	PARAMETER_SIGNATURE,
	PARAMETER_COLUMNS
};

/* An argument of the CALL in the block. */
typedef struct Argument
{
	const char *name;			/* NULL for one by position */
	const char *value;
	bool		is_input;
	bool		is_output;
	bool		is_default;
	const char *type;			/* of its parameter; NULL if not certain */
} Argument;

typedef struct Call
{
	const FuncCall *node;
	const char *text;
	ZklCallText parts;
	const char *name;			/* as a literal */
	const char *schema;			/* likewise, or "NULL" */
} Call;

static bool
creates_procedure(const ZklStatement *statement, const char *name)
{
	const CreateFunctionStmt *create = (const CreateFunctionStmt *) statement->node;

	return create != NULL && IsA(create, CreateFunctionStmt) && create->is_procedure &&
		strcmp(strVal(llast(create->funcname)), name) == 0;
}

/* Its body can need objects that the command creates too. Its errors are left to the command. */
static void
add_trial_creation(ZklLink *link, const ZklStatement *statement)
{
	(void) zkl_link_add(link, 0, "SET LOCAL check_function_bodies = off");
	(void) zkl_link_add(link, 0, zkl_remote_do("", psprintf("EXECUTE %s; EXCEPTION WHEN OTHERS THEN NULL;",
															quote_literal_cstr(statement->text))));
}

static void
add_path(ZklLink *link, const ZklStatement *choice)
{
	if (choice != NULL)
		(void) zkl_link_add(link, 0, psprintf("%s\n", choice->text));
}

/*
 * Begins a transaction in which the name in the CALL at this position means what it will mean there. The caller must
 * roll it back.
 */
static void
begin_at(ZklRemote *remote, int position)
{
	const ZklStatement *call = list_nth(remote->attempt.statements, position);
	const char *name = strVal(llast(castNode(CallStmt, call->node)->funccall->funcname));
	const ZklStatement *path = NULL;	/* the latest choice replaces all
										 * others */

	zkl_link_begin(&remote->link, "READ COMMITTED");
	(void) zkl_link_add(&remote->link, 0, "SET LOCAL client_min_messages = warning");
	for (int i = 0; i < position; i++)
	{
		const ZklStatement *statement = list_nth(remote->attempt.statements, i);

		if (zkl_statement_resets_all(statement) ||
			(zkl_statement_sets(statement, "search_path") &&
			 castNode(VariableSetStmt, statement->node)->kind != VAR_SET_CURRENT))
			path = statement;
		else if (creates_procedure(statement, name))
		{
			add_path(&remote->link, path);
			add_trial_creation(&remote->link, statement);
		}
	}
	add_path(&remote->link, path);
}

static ZklRows *
read_parameters(ZklRemote *remote, int position, const Call *call)
{
	ZklLink    *link = &remote->link;
	ZklRows    *path;
	ZklRows    *parameters;

	begin_at(remote, position);
	path = zkl_link_add(link, 1, "SELECT pg_catalog.current_schemas(false)");
	zkl_remote_add_idle_limit(link);
	zkl_remote_run(remote, ZKL_REMOTE_ACCESS);

	/* With these, the text of a default means the same under any settings. */
	(void) zkl_link_add(link, 0, "SET LOCAL search_path = pg_catalog, pg_temp");
	(void) zkl_link_add(link, 0, "SET LOCAL DateStyle = ISO");
	(void) zkl_link_add(link, 0, "SET LOCAL IntervalStyle = postgres");
	(void) zkl_link_add(link, 0, "SET LOCAL extra_float_digits = 3");
	parameters = zkl_link_add(link, PARAMETER_COLUMNS,
							  zkl_fill(find_parameters,
									   "path", quote_literal_cstr(zkl_only_value(path)),
									   "name", call->name,
									   "schema", call->schema,
									   NULL));
	zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "ROLLBACK");
	return parameters;
}

/* Does the procedure that PostgreSQL chooses return a row? Only then can a cursor be opened, which runs nothing. */
static bool
returns_row(ZklRemote *remote, int position, const Call *call)
{
	ZklRows    *cursors;

	begin_at(remote, position);
	(void) zkl_link_add(&remote->link, 0,
						zkl_remote_do("trial pg_catalog.refcursor := 'zklock_trial';",
									  psprintf("OPEN trial NO SCROLL FOR EXECUTE %s; EXCEPTION WHEN OTHERS THEN NULL;",
											   quote_literal_cstr(call->text))));
	cursors = zkl_link_add(&remote->link, 1,
						   "SELECT name FROM pg_catalog.pg_cursors WHERE name OPERATOR(pg_catalog.=) 'zklock_trial'");
	zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "ROLLBACK");
	return cursors->nrows > 0;
}

static Argument *
new_argument(const char *name, const char *value)
{
	Argument   *argument = palloc0(sizeof(Argument));

	argument->name = name;
	argument->value = value;
	return argument;
}

static List *
given_arguments(const Call *call)
{
	List	   *arguments = NIL;

	for (int i = 0; i < list_length(call->node->args); i++)
	{
		Node	   *node = list_nth(call->node->args, i);

		arguments = lappend(arguments, new_argument(IsA(node, NamedArgExpr) ? castNode(NamedArgExpr, node)->name : NULL,
													list_nth(call->parts.arguments, i)));
	}
	return arguments;
}

static Argument *
find_argument(const List *given, int position, const char *name)
{
	for (int i = 0; i < list_length(given); i++)
	{
		Argument   *argument = list_nth(given, i);

		if (argument->name == NULL ? i == position : name != NULL && strcmp(argument->name, name) == 0)
			return argument;
	}
	return NULL;
}

static bool
is_output(char **parameter)
{
	return parameter[PARAMETER_MODE][0] == 'o' || parameter[PARAMETER_MODE][0] == 'b';
}

/*
 * Returns false if the call does not fit a procedure with these parameters. Otherwise sets its arguments, with
 * the defaults up to the last output parameter.
 */
static bool
match(const Call *call, char ***parameters, int count, List **arguments)
{
	List	   *given = given_arguments(call);
	bool		has_names = given != NIL && ((Argument *) llast(given))->name != NULL;
	bool		is_variadic = count > 0 && parameters[count - 1][PARAMETER_MODE][0] == 'v';
	int			needed = count;
	int			used = 0;

	while (needed > 0 && !is_output(parameters[needed - 1]))
		needed--;
	*arguments = list_copy(given);
	for (int i = 0; i < count; i++)
	{
		char	  **parameter = parameters[i];
		Argument   *argument = find_argument(given, i, parameter[PARAMETER_NAME]);

		used += argument != NULL;
		if (argument == NULL && parameter[PARAMETER_DEFAULT] == NULL)
			return false;
		if (argument == NULL && (has_names ? is_output(parameter) : i < needed))
		{
			argument = new_argument(has_names ? parameter[PARAMETER_NAME] : NULL, parameter[PARAMETER_DEFAULT]);
			argument->is_default = true;
			*arguments = lappend(*arguments, argument);
		}
		if (argument != NULL)
		{
			argument->is_input = parameter[PARAMETER_MODE][0] != 'o';
			argument->is_output = is_output(parameter);
			argument->type = parameter[PARAMETER_MODE][0] != 'v' ? parameter[PARAMETER_TYPE] : NULL;
		}
	}
	return used == list_length(given) || is_variadic;
}

static bool
has_outputs(const List *arguments)
{
	for (int i = 0; i < list_length(arguments); i++)
		if (((const Argument *) list_nth(arguments, i))->is_output)
			return true;
	return false;
}

static bool
is_same_text(const char *a, const char *b)
{
	return a == NULL || b == NULL ? a == b : strcmp(a, b) == 0;
}

/*
 * Makes the arguments for one procedure serve another one too. Returns false if they differ in more than the types of
 * the given ones.
 */
static bool
merge(const List *arguments, const List *others)
{
	if (list_length(arguments) != list_length(others))
		return false;
	for (int i = 0; i < list_length(arguments); i++)
	{
		Argument   *argument = list_nth(arguments, i);
		const Argument *other = list_nth(others, i);

		if (argument->is_output != other->is_output || !is_same_text(argument->name, other->name) ||
			!is_same_text(argument->value, other->value))
			return false;
		argument->is_input |= other->is_input;
		if (is_same_text(argument->type, other->type))
			continue;
		if (argument->is_default)
			return false;
		argument->type = NULL;
	}
	return true;
}

/*
 * Returns PL/pgSQL that gives a variable the argument's value, as its field "value". It assigns that value, because an
 * explicit cast would cut a string that is too long. The null that brings the type passes no constraint of a domain.
 */
static char *
fill_variable(const char *variable, const Argument *argument)
{
	if (argument->type == NULL)
		return psprintf("SELECT (%s) AS value INTO %s; ", argument->value, variable);
	return psprintf("SELECT (SELECT NULL::%s WHERE false) AS value INTO %s; %s", argument->type, variable,
					argument->is_input ? psprintf("%s.value := (%s); ", variable, argument->value) : "");
}

/*
 * A default gets a variable too, because its text can lack the type. With those further arguments, the call could fit
 * another procedure better. So if the name "is_overloaded", all arguments get the types of their parameters.
 */
static char *
with_variables(const Call *call, const List *arguments, bool is_overloaded)
{
	StringInfo	declarations = makeStringInfo();
	StringInfo	assignments = makeStringInfo();
	StringInfo	list = makeStringInfo();
	bool		needs_all_types = is_overloaded && list_length(arguments) > list_length(call->node->args);

	for (int i = 0; i < list_length(arguments); i++)
	{
		const Argument *argument = list_nth(arguments, i);
		bool		is_array = call->node->func_variadic && i == list_length(call->node->args) - 1;
		const char *value = argument->value;

		if (argument->is_output || (argument->type != NULL && (argument->is_default || needs_all_types)))
		{
			char	   *variable = psprintf("zklock_%d", i);

			appendStringInfo(declarations, "%s record; ", variable);
			appendStringInfoString(assignments, fill_variable(variable, argument));
			value = psprintf("%s.value", variable);
		}
		if (argument->name != NULL)
			value = psprintf("%s => %s", quote_identifier(argument->name), value);
		zkl_append_item(list, ", ", is_array ? psprintf("VARIADIC %s", value) : value);
	}
	return psprintf("DECLARE %s BEGIN %s %s(%s); END;\n", declarations->data, assignments->data, call->parts.procedure,
					list->data);
}

/*
 * Returns PL/pgSQL that checks two things. Each procedure that the name can mean has one of the expected signatures.
 * PostgreSQL accepts the call as it was written, for a procedure that has output parameters. That cursor runs nothing.
 */
static char *
check_of_assumptions(const Call *call, const char *signatures)
{
	return zkl_fill("IF EXISTS (SELECT FROM pg_catalog.pg_proc p "
					"  JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) p.pronamespace "
					"  WHERE p.proname OPERATOR(pg_catalog.=) {name} AND p.prokind OPERATOR(pg_catalog.=) 'p' "
					"    AND CASE WHEN {schema} IS NOT NULL THEN n.nspname OPERATOR(pg_catalog.=) {schema} "
					"      WHEN n.nspname OPERATOR(pg_catalog.=) ANY (pg_catalog.current_schemas(true)) "
					"      THEN pg_catalog.pg_function_is_visible(p.oid) END "
					"    AND " SIGNATURE " OPERATOR(pg_catalog.<>) ALL ({signatures})) "
					"THEN RAISE ambiguous_function USING "
					"  MESSAGE = pg_catalog.format('the command has changed which procedure %I means', {name}), "
					"  DETAIL = 'The procedure has output parameters, which a job must know before its command begins.', "
					"  HINT = 'Name its schema in the call, or call it in a DO statement.'; "
					"END IF; "
					"DECLARE zklock_trial pg_catalog.refcursor; "
					"BEGIN OPEN zklock_trial NO SCROLL FOR EXECUTE {call}; CLOSE zklock_trial; END;\n",
					"name", call->name,
					"schema", call->schema,
					"signatures", psprintf("'{%s}'", signatures),
					"call", quote_literal_cstr(call->text),
					NULL);
}

char *
zkl_remote_call(ZklRemote *remote, int position)
{
	const ZklStatement *statement = list_nth(remote->attempt.statements, position);
	Call		call = {.node = castNode(CallStmt, statement->node)->funccall};
	const List *name = call.node->funcname;
	ZklRows    *rows;
	List	   *chosen = NIL;
	List	   *seen = NIL;
	StringInfo	signatures = makeStringInfo();
	bool		may_lack_outputs = false;
	bool		is_ambiguous = false;

	call.name = quote_literal_cstr(strVal(llast(name)));
	call.schema = list_length(name) > 1 ? quote_literal_cstr(strVal(list_nth(name, list_length(name) - 2))) : "NULL";
	rows = read_parameters(remote, position, &call);
	call.text = zkl_statement_bind(statement, zkl_remote_tick_literal(remote->attempt.tick));
	call.parts = zkl_statement_divide_call(call.text, call.node);
	for (int first = 0, end = 0; first < rows->nrows; first = end)
	{
		char	  **row = rows->values[first];
		List	   *arguments;

		while (end < rows->nrows && strcmp(rows->values[end][PARAMETER_PROCEDURE], row[PARAMETER_PROCEDURE]) == 0)
			end++;
		seen = list_append_unique(seen, makeString(row[PARAMETER_SIGNATURE]));
		if (!match(&call, &rows->values[first], row[PARAMETER_NUMBER] != NULL ? end - first : 0, &arguments))
			continue;
		if (!has_outputs(arguments))
			may_lack_outputs = true;
		else if (chosen == NIL)
			chosen = arguments;
		else
			is_ambiguous |= !merge(chosen, arguments);
	}
	if (chosen == NIL || (may_lack_outputs && !returns_row(remote, position, &call)))
		return psprintf("%s\n;\n", call.text);
	if (is_ambiguous)
		ereport(ERROR,
				(errcode(ERRCODE_AMBIGUOUS_FUNCTION),
				 errmsg("job \"%s\" cannot tell the output parameters of procedure %s", remote->route.job,
						NameListToString(call.node->funcname)),
				 errdetail("Several procedures of that name take these arguments, and have different output parameters."),
				 errhint("Call it in a DO statement, with a variable for each output parameter.")));
	for (int i = 0; i < list_length(seen); i++)
		zkl_append_item(signatures, ",", strVal(list_nth(seen, i)));
	return psprintf("%s%s", check_of_assumptions(&call, signatures->data),
					with_variables(&call, chosen, list_length(seen) > 1));
}
