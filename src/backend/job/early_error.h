/*-------------------------------------------------------------------------
 *
 * early_error.h
 *	  Record an error that precedes an attempt, so that zk_jobs shows it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_EARLY_ERROR_H
#define ZKL_EARLY_ERROR_H

#include "backend/job/attempt.h"

/*
 * For PG_CATCH, after FlushErrorState(). Puts the error into the job record if there is one, at most
 * once a minute. It raises no error; the caller must throw its own again.
 */
extern void zkl_early_error_record(const ZklAttempt *attempt, const ErrorData *error);

/* Calls check(fcinfo, arg). If that raises an error, this records it and throws it again. */
extern void zkl_early_error_check(const ZklAttempt *attempt, void (*check) (FunctionCallInfo, void *),
								  FunctionCallInfo fcinfo, void *arg);

#endif							/* ZKL_EARLY_ERROR_H */
