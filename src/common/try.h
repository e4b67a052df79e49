/*-------------------------------------------------------------------------
 *
 * try.h
 *	  Catch an error, also in a session with exit_on_error.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_TRY_H
#define ZKL_TRY_H

/*
 * Calls "run", and returns false if it has raised an error. That error is still on the error stack, so the caller
 * must flush it or throw it again. The memory context and the holdoff of interrupts are the caller's again.
 */
[[nodiscard]]
extern bool zkl_try(void (*run) (void *), void *argument);

#endif							/* ZKL_TRY_H */
