/*-------------------------------------------------------------------------
 *
 * statements.h
 *	  Divide a remote job's command into statements, by what each needs in the target.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_STATEMENTS_H
#define ZKL_STATEMENTS_H

#include "backend/job/command.h"

typedef enum ZklStatementKind
{
	ZKL_STATEMENT_PLAIN,
	ZKL_STATEMENT_QUERY,		/* returns rows, and can be a subquery */
	ZKL_STATEMENT_RETURNING,	/* returns rows, and modifies a table */
	ZKL_STATEMENT_SELECT_INTO,
	ZKL_STATEMENT_EARLY,		/* takes no snapshot, as SET and LOCK */
	ZKL_STATEMENT_ROUTINE,		/* CALL or DO, which can commit */
	ZKL_STATEMENT_COMMIT,
	ZKL_STATEMENT_ALONE			/* PostgreSQL can refuse it in a routine */
} ZklStatementKind;

typedef struct ZklStatement
{
	ZklStatementKind kind;
	const char *text;
	Node	   *node;			/* NULL for text that only the target can
								 * parse, which can have several statements */
} ZklStatement;

/* Returns a list of ZklStatement. It omits SHOW, which has no effect. */
extern List *zkl_statements_of(const ZklCommand *command);

/* Does the list have a statement of this kind? */
extern bool zkl_statements_have(const List *statements, ZklStatementKind kind);

/* Raises 0A000 if a statement that goes alone would commit earlier work without a COMMIT. SET is no work. */
extern void zkl_statements_refuse_hidden_commit(const ZklCommand *command);

/* Is this a SET or RESET of that one setting? */
extern bool zkl_statement_sets(const ZklStatement *statement, const char *setting);
extern bool zkl_statement_resets_all(const ZklStatement *statement);

/* Does it choose the isolation level of its own transaction? */
extern bool zkl_statement_sets_isolation(const ZklStatement *statement);

/* Returns a statement that makes the same choice of READ ONLY or READ WRITE, or NULL if this one makes none. */
extern const char *zkl_statement_access_mode(const ZklStatement *statement);

/* Returns the statement's text with this expression in place of $1. */
extern char *zkl_statement_bind(const ZklStatement *statement, const char *tick);

/* The text of a CALL, in parts. */
typedef struct ZklCallText
{
	const char *procedure;		/* from the beginning to the parenthesis */
	List	   *arguments;		/* the text of each, without its name */
} ZklCallText;

/* Divides the text of a CALL that has been parsed. */
extern ZklCallText zkl_statement_divide_call(const char *text, const FuncCall *call);

#endif							/* ZKL_STATEMENTS_H */
