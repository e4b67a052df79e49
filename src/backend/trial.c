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
	int			lock_timeout_ms;
} Call;

static void
run_call(void *arg)
{
	const Call *call = arg;

	if (!call->is_trial)
	{
		call->run(call->argument);
		ReleaseCurrentSubTransaction();
		return;
	}

	/*
	 * Set the variable directly. After set_config_option(), PostgreSQL 15
	 * goes through all settings at the rollback.
	 */
	LockTimeout = call->lock_timeout_ms;
	call->run(call->argument);

	/* The timeout can fire just after the lock was granted. */
	CHECK_FOR_INTERRUPTS();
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
	Call		call = {run, argument, false, 0};

	return run_in_subtransaction(&call);
}

ErrorData *
zkl_trial(void (*run) (void *), void *argument, int lock_timeout_ms)
{
	Call		call = {run, argument, true, lock_timeout_ms};
	int			lock_timeout = LockTimeout;
	ErrorData  *error = run_in_subtransaction(&call);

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
