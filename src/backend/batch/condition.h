/*-------------------------------------------------------------------------
 *
 * condition.h
 *	  Check the tokens of a batch's condition.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_CONDITION_H
#define ZKL_BATCH_CONDITION_H

#include "backend/batch/state.h"

/* Raises an error unless the request's condition is one expression. Sets has_subquery and calls_function. */
extern void zkl_check_condition(ZklBatchRequest *request);

#endif							/* ZKL_BATCH_CONDITION_H */
