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

/*
 * Is it certain that the expression reads no table, and runs no code of a user? It can also be a list,
 * or NULL. The functions of "extension" are accepted too, unless that is InvalidOid. So is a Var, whose
 * source the caller must check.
 */
extern bool zkl_reads_no_table(Node *expression, Oid extension);

#endif							/* ZKL_EXPRESSION_H */
