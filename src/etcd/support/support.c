/*-------------------------------------------------------------------------
 *
 * support.c
 *	  What all layers of the etcd implementation use: events for the worker, the log, and memory.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/support/support.h"

#include <stdarg.h>
#include <stdio.h>
#include <sys/random.h>

/* Returns zeroed memory, or ends the worker. */
void *
etcd_alloc(Reporter *reporter, size_t size)
{
	void	   *memory = calloc(1, size);

	if (memory == NULL)
		etcd_fail(reporter, "out of memory");
	return memory;
}

/* Returns a new last event. The caller fills it in before it adds another, which may move it. */
ZklEvent *
etcd_event(Reporter *reporter, ZklEventKind kind)
{
	ZklEvent   *event = zkl_events_push(&reporter->events, kind);

	if (event == NULL)
		etcd_fail(reporter, "out of memory");
	return event;
}

/* Set the entry of a cause in zk_session.trouble; "" clears it. */
void
etcd_trouble(Reporter *reporter, ZklTrouble cause, const char *text)
{
	etcd_trouble_for(reporter, cause, text, 0);
}

/* The same for a cause whose end is not observed: the entry ends unless it is set again in time. */
void
etcd_trouble_for(Reporter *reporter, ZklTrouble cause, const char *text, ZklTime duration)
{
	ZklEvent   *event = etcd_event(reporter, ZKL_EVENT_TROUBLE);

	event->cause = cause;
	event->timeout = duration;
	snprintf(event->text, sizeof(event->text), "%s", text);
}

/* A line for the server's log; "detail" may be NULL. */
void
etcd_log(Reporter *reporter, const char *detail, const char *format, ...)
{
	char		message[1024];
	va_list		args;

	va_start(args, format);
	vsnprintf(message, sizeof(message), format, args);
	va_end(args);
	reporter->host->log(ZKL_LOG_LOG, message, detail, NULL);
}

/* Returns a random positive number. */
int64_t
etcd_random_id(Reporter *reporter)
{
	int64_t		id = 0;

	while (id == 0)
	{
		if (getrandom(&id, sizeof(id), 0) != sizeof(id))
			etcd_fail(reporter, "could not generate random bytes");
		id &= INT64_MAX;
	}
	return id;
}
