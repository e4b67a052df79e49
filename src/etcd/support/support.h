/*-------------------------------------------------------------------------
 *
 * support.h
 *	  What all layers of the etcd implementation use: events for the worker, the log, and memory.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_SUPPORT_H
#define ZKL_ETCD_SUPPORT_H

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#include "common/events.h"
#include "coordinator.h"

#define Max(a, b)	((a) > (b) ? (a) : (b))
#define Min(a, b)	((a) < (b) ? (a) : (b))

#define RETRY_PERIOD		ZKL_MS(1000)

/* The way to the worker. */
typedef struct Reporter
{
	const ZklHost *host;
	ZklEvents	events;
} Reporter;

/* End the worker. */
[[noreturn]]
static inline void
etcd_fail(const Reporter *reporter, const char *message)
{
	reporter->host->fail(message);
	abort();
}

extern void *etcd_alloc(Reporter *reporter, size_t size);
extern int64_t etcd_random_id(Reporter *reporter);
extern ZklEvent *etcd_event(Reporter *reporter, ZklEventKind kind);
extern void etcd_trouble(Reporter *reporter, ZklTrouble cause, const char *text);
extern void etcd_trouble_for(Reporter *reporter, ZklTrouble cause, const char *text, ZklTime duration);
extern void etcd_log(Reporter *reporter, const char *detail, const char *format, ...)
			__attribute__((format(printf, 3, 4)));

#endif							/* ZKL_ETCD_SUPPORT_H */
