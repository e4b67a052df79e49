/*-------------------------------------------------------------------------
 *
 * try.c
 *	  Catch an error, also in a session with exit_on_error.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"

#include "common/try.h"

bool
zkl_try(void (*run) (void *), void *argument)
{
	MemoryContext caller = CurrentMemoryContext;
	uint32		interrupts = InterruptHoldoffCount;
	uint32		cancels = QueryCancelHoldoffCount;
	bool		exit_on_error = ExitOnAnyError;
	volatile bool has_returned = false;

	ExitOnAnyError = false;
	PG_TRY();
	{
		run(argument);
		has_returned = true;
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(caller);
		InterruptHoldoffCount = interrupts;
		QueryCancelHoldoffCount = cancels;
	}
	PG_END_TRY();
	ExitOnAnyError = exit_on_error;
	return has_returned;
}
