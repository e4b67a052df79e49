/*-------------------------------------------------------------------------
 *
 * expression.h
 *	  Recognize expressions that read no table.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_EXPRESSION_H
#define ZKL_EXPRESSION_H

#include "nodes/nodes.h"

/* The functions of zklock that a caller accepts in an expression. */
typedef struct ZklOwnFunctions
{
	bool		(*contains) (Oid function, Oid extension);
	Oid			extension;		/* is passed to "contains" */
} ZklOwnFunctions;

/*
 * Is it certain that the expression reads no table, and runs no code of a user? It can also be a list,
 * or NULL. A Var is accepted, so the caller must check its source.
 */
extern bool zkl_reads_no_table(Node *expression, const ZklOwnFunctions *own);

#endif							/* ZKL_EXPRESSION_H */
