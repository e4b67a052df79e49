/*-------------------------------------------------------------------------
 *
 * trial.c
 *	  Run code that may fail in a subtransaction.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/resowner.h"

#include "backend/reserve.h"
#include "backend/trial.h"
#include "common/try.h"

typedef struct Call
{
	void		(*run) (void *);
	void	   *argument;
	bool		is_trial;
} Call;

static void
run_call(void *arg)
{
	const Call *call = arg;

	call->run(call->argument);
	if (call->is_trial)
		CHECK_FOR_INTERRUPTS(); /* a timeout can fire just after the grant */
	else
		ReleaseCurrentSubTransaction();
}

static ErrorData *
run_in_subtransaction(Call *call)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData  *error;

	BeginInternalSubTransaction(NULL);
	if (!call->is_trial)
		MemoryContextSwitchTo(context);
	error = zkl_try(run_call, call) ? NULL : zkl_take_error(context);
	if (error != NULL || call->is_trial)
		RollbackAndReleaseCurrentSubTransaction();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return error;
}

ErrorData *
zkl_subtransaction(void (*run) (void *), void *argument)
{
	Call		call = {run, argument, false};

	return run_in_subtransaction(&call);
}

ErrorData *
zkl_trial(void (*run) (void *), void *argument, int lock_timeout_ms)
{
	Call		call = {run, argument, true};
	int			lock_timeout = LockTimeout;
	ErrorData  *error;

	/*
	 * Set the variable directly. After set_config_option(), PostgreSQL 15
	 * goes through all settings at the rollback.
	 */
	LockTimeout = lock_timeout_ms;
	error = run_in_subtransaction(&call);
	LockTimeout = lock_timeout;
	if (error != NULL && error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(error);
	return error;
}

void
zkl_throw(ErrorData *error)
{
	/* ReThrowError() would not make the error FATAL. */
	if (ExitOnAnyError)
		ThrowErrorData(error);
	ReThrowError(error);
}
