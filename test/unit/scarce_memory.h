/*-------------------------------------------------------------------------
 *
 * scarce_memory.h
 *	  Lets one allocation of the code under test fail.
 *
 * Link the test with SCARCE_MEMORY of the Makefile. The allocations of shared libraries never fail.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef SCARCE_MEMORY_H
#define SCARCE_MEMORY_H

#include <stddef.h>

/* 1 = the next allocation fails, 2 = the one after it, and so on. It is 0 afterwards. */
static int	failing_allocation;

extern void *__real_malloc(size_t size);
extern void *__real_calloc(size_t n, size_t size);
extern void *__real_realloc(void *memory, size_t size);
extern char *__real_strdup(const char *text);

static bool
allocation_fails(void)
{
	if (failing_allocation <= 0)
		return false;
	return --failing_allocation == 0;
}

void *
__wrap_malloc(size_t size)
{
	return allocation_fails() ? NULL : __real_malloc(size);
}

void *
__wrap_calloc(size_t n, size_t size)
{
	return allocation_fails() ? NULL : __real_calloc(n, size);
}

void *
__wrap_realloc(void *memory, size_t size)
{
	return allocation_fails() ? NULL : __real_realloc(memory, size);
}

char *
__wrap_strdup(const char *text)
{
	return allocation_fails() ? NULL : __real_strdup(text);
}

#endif							/* SCARCE_MEMORY_H */
