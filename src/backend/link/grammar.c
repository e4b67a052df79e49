/*-------------------------------------------------------------------------
 *
 * grammar.c
 *	  Parse SQL that is meant for another server, which can have a newer grammar.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "parser/parser.h"

#include "backend/link/grammar.h"
#include "common/try.h"

/* Can the grammar raise an error with this code? A cancel or a lack of memory has another class. */
static bool
is_grammar_error(int code)
{
	int			category = ERRCODE_TO_CATEGORY(code);

	return category == ERRCODE_TO_CATEGORY(ERRCODE_SYNTAX_ERROR) ||
		category == ERRCODE_FEATURE_NOT_SUPPORTED ||
		category == ERRCODE_DATA_EXCEPTION;
}

typedef struct Parse
{
	const char *sql;
	List	   *statements;
} Parse;

static void
run_parser(void *arg)
{
	Parse	   *parse = arg;

	parse->statements = raw_parser(parse->sql, RAW_PARSE_DEFAULT);
}

/* The parser holds no resource but memory, so its error needs no subtransaction. */
bool
zkl_try_to_parse(const char *sql, List **statements)
{
	Parse		parse = {sql, NIL};
	bool		is_parsed = zkl_try(run_parser, &parse);

	if (!is_parsed)
	{
		if (!is_grammar_error(geterrcode()))
			PG_RE_THROW();
		FlushErrorState();
	}
	*statements = parse.statements;
	return is_parsed;
}
