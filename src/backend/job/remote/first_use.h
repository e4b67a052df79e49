/*-------------------------------------------------------------------------
 *
 * first_use.h
 *	  Take a job's tick when its command first uses the target.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_FIRST_USE_H
#define ZKL_FIRST_USE_H

#include "backend/job/remote/target.h"

/*
 * Makes this transaction take the tick, before it first uses the target. The request's strings must last
 * as long as the transaction.
 */
extern void zkl_first_use_owe_tick(const ZklTickRequest *request);

/* The command has ended. Takes the tick unless the transaction has it. This must precede the commit. */
extern void zkl_first_use_settle(void);

#endif							/* ZKL_FIRST_USE_H */
