/*-------------------------------------------------------------------------
 *
 * tickets.h
 *	  A Kerberos ticket for each server, obtained before a connection needs it.
 *
 * A call to the KDC or to a name server can take longer than the session timeout, and cannot be
 * interrupted. One thread therefore makes all such calls. It gets a ticket for each host, and replaces
 * it after half of its life or when the keytab changes. A ticket stays in use until another has arrived.
 *
 * The thread and the tickets belong to the process, because the worker replaces its relay often. The
 * thread has all signals blocked, and never calls PostgreSQL. Any thread may call these functions, and
 * none of them waits for the network.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_TICKETS_H
#define ZKL_RELAY_TICKETS_H

#include "zookeeper/relay/mechanism.h"

/*
 * Get tickets for this host from now on. The other arguments are the same in each call, and live as
 * long as the process. Returns false without memory or a thread. The functions below are only for
 * hosts that were added.
 */
extern bool zkl_tickets_add(const ZklMechanism *mechanism, const char *keytab, const char *service, const char *host);

/* Is there a valid ticket for the host? If so, and "ticket" is not NULL, it gets a copy. */
extern bool zkl_tickets_get(const char *host, ZklTicket *ticket);

/* The worker has no connection, so try again soon for each host without a ticket. */
extern void zkl_tickets_hurry(void);

/* A connection needs the host's ticket. If that is missing or from another keytab, it is the next to be obtained. */
extern void zkl_tickets_request(const char *host);

/* Is the attempt still running that the latest request for the host has caused? */
extern bool zkl_tickets_pending(const char *host);

/* Record why the host has no ticket. Always returns false. */
extern bool zkl_tickets_explain(const char *host, ZklFailure *failure);

/* The server has refused the host's ticket, so drop it. */
extern void zkl_tickets_refused(const char *host);

/* Get a failure that no connection has waited for. Returns false if there is none. */
extern bool zkl_tickets_next_failure(ZklFailure *failure);

#endif							/* ZKL_RELAY_TICKETS_H */
