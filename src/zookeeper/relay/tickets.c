/*-------------------------------------------------------------------------
 *
 * tickets.c
 *	  A Kerberos ticket for each server, obtained before a connection needs it. See tickets.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/relay/tickets.h"

#include <locale.h>
#include <stdlib.h>
#include <string.h>

#include "common/readfile.h"
#include "common/thread.h"

/* Tickets with less time left could expire on their way to the server, s. */
#define LIFETIME_MIN		3

/* How often the thread checks the keytab and the clock, s. */
#define POLL_PERIOD			2

/* kinit removes all tickets from the default cache, so that is checked this often. */
#define DEFAULT_CACHE_PERIOD	ZKL_MS(10000)

/* The pause after a failure doubles, unless a connection needs the ticket. */
#define RETRY_MIN			ZKL_MS(1000)
#define RETRY_MAX			ZKL_MS(10 * 60 * 1000)

typedef struct Host
{
	struct Host *next;
	ZklTicket	ticket;			/* its "host" never changes */
	uint64_t	keytab_hash;	/* of the latest attempt */
	ZklTime		attempted_at;	/* when that ended */
	ZklTime		due_at;			/* the next attempt */
	ZklTime		retry_pause;
	bool		pending;		/* a connection waits for an attempt */
	bool		unreported;		/* none waited for this failure */
	ZklFailure	failure;		/* of the latest attempt */
} Host;

/* Set before the thread starts. */
static const ZklMechanism *kerberos;
static ZklTicketSource source;

/* The mutex protects the list and its entries. */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t wakeup;
static Host *hosts;
static bool started;

static Host *
find_host(const char *name)
{
	Host	   *host = hosts;

	while (host != NULL && strcmp(host->ticket.host, name) != 0)
		host = host->next;
	return host;
}

static bool
has_ticket(const Host *host)
{
	return host->ticket.expires_at - time(NULL) >= LIFETIME_MIN;
}

/* Returns 0 if there is no keytab. */
static uint64_t
hash_keytab(void)
{
	uint64_t	hash = 0;

	if (source.keytab[0] != '\0')
		(void) zkl_keytab_check(source.keytab, &hash);
	return hash;
}

/* ------------------------------------------------------------------------
 * The thread
 * ------------------------------------------------------------------------
 */

/* Returns the host that a connection waits for, or else the due one that was tried longest ago, or NULL. */
static Host *
next_host(uint64_t keytab_hash)
{
	Host	   *best = NULL;

	for (Host *host = hosts; host != NULL; host = host->next)
	{
		bool		due = host->pending || host->keytab_hash != keytab_hash || zkl_now() >= host->due_at;

		if (due && (best == NULL ||
					(host->pending != best->pending ? host->pending : host->attempted_at < best->attempted_at)))
			best = host;
	}
	return best;
}

/* Try to replace a ticket. The mutex is released meanwhile. */
static void
attempt(Host *host, uint64_t keytab_hash)
{
	ZklTicket	ticket = host->ticket;
	ZklFailure	failure = {0};
	ZklTime		pause;
	bool		obtained;

	pthread_mutex_unlock(&mutex);
	obtained = kerberos->obtain(&source, &ticket, &failure);
	pthread_mutex_lock(&mutex);

	if (obtained && ticket.expires_at - time(NULL) < LIFETIME_MIN)
		obtained = zkl_fail(&failure, ZKL_TROUBLE_LOGIN, "the Kerberos ticket for %.100s has expired, or is about to",
							ticket.principal);
	if (obtained)
	{
		host->ticket = ticket;
		host->retry_pause = RETRY_MIN;
		pause = source.keytab[0] != '\0' ? ZKL_MS(1000) * (ticket.expires_at - time(NULL)) / 2 : DEFAULT_CACHE_PERIOD;
	}
	else
	{
		pause = host->retry_pause;
		host->retry_pause = 2 * pause < RETRY_MAX ? 2 * pause : RETRY_MAX;
	}
	host->keytab_hash = keytab_hash;
	host->attempted_at = zkl_now();
	host->due_at = host->attempted_at + pause;
	host->failure = failure;
	host->unreported = !obtained && (!host->pending || has_ticket(host));
	host->pending = false;
}

/* Wait for a request, or until the keytab is to be read again. */
static void
await_request(void)
{
	struct timespec until;

	clock_gettime(CLOCK_MONOTONIC, &until);
	until.tv_sec += POLL_PERIOD;
	(void) pthread_cond_timedwait(&wakeup, &mutex, &until);
}

[[noreturn]]
static void *
tickets_main(void *arg)
{
	locale_t	locale = newlocale(LC_ALL_MASK, "C", (locale_t) 0);

	(void) arg;

	/* The main thread changes the process's locale at a reload. */
	if (locale != (locale_t) 0)
		uselocale(locale);
	for (;;)
	{
		uint64_t	keytab_hash = hash_keytab();
		Host	   *host;

		pthread_mutex_lock(&mutex);
		host = next_host(keytab_hash);
		if (host != NULL)
			attempt(host, keytab_hash);
		else
			await_request();
		pthread_mutex_unlock(&mutex);
	}
}

/* A step of the wall clock must not stop the thread. */
static bool
start_thread(void)
{
	pthread_condattr_t attributes;

	pthread_condattr_init(&attributes);
	pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
	pthread_cond_init(&wakeup, &attributes);
	pthread_condattr_destroy(&attributes);
	return zkl_thread_start(tickets_main, NULL, NULL);
}

/* ------------------------------------------------------------------------
 * The other threads
 * ------------------------------------------------------------------------
 */

bool
zkl_tickets_add(const ZklMechanism *mechanism, const char *keytab, const char *service, const char *name)
{
	Host	   *host;
	bool		added;

	pthread_mutex_lock(&mutex);
	if (!started)
	{
		kerberos = mechanism;
		source.keytab = keytab;
		source.service = service;
		started = start_thread();
	}
	host = find_host(name);
	if (host == NULL && (host = calloc(1, sizeof(Host))) != NULL)
	{
		snprintf(host->ticket.host, sizeof(host->ticket.host), "%s", name);
		host->retry_pause = RETRY_MIN;
		host->next = hosts;
		hosts = host;
	}
	added = started && host != NULL;
	pthread_mutex_unlock(&mutex);
	return added;
}

bool
zkl_tickets_get(const char *name, ZklTicket *ticket)
{
	const Host *host;
	bool		valid;

	pthread_mutex_lock(&mutex);
	host = find_host(name);
	valid = has_ticket(host);
	if (valid && ticket != NULL)
		*ticket = host->ticket;
	pthread_mutex_unlock(&mutex);
	return valid;
}

void
zkl_tickets_hurry(void)
{
	pthread_mutex_lock(&mutex);
	for (Host *host = hosts; host != NULL; host = host->next)
		if (!has_ticket(host) && host->due_at > host->attempted_at + RETRY_MIN)
			host->due_at = host->attempted_at + RETRY_MIN;
	pthread_cond_signal(&wakeup);
	pthread_mutex_unlock(&mutex);
}

void
zkl_tickets_request(const char *name)
{
	uint64_t	keytab_hash = hash_keytab();
	Host	   *wanted;

	pthread_mutex_lock(&mutex);
	wanted = find_host(name);
	wanted->pending = !has_ticket(wanted) || wanted->keytab_hash != keytab_hash;
	pthread_cond_signal(&wakeup);
	pthread_mutex_unlock(&mutex);
}

bool
zkl_tickets_pending(const char *name)
{
	bool		pending;

	pthread_mutex_lock(&mutex);
	pending = find_host(name)->pending;
	pthread_mutex_unlock(&mutex);
	return pending;
}

bool
zkl_tickets_explain(const char *name, ZklFailure *failure)
{
	const Host *host;

	pthread_mutex_lock(&mutex);
	host = find_host(name);
	if (host->pending)
	{
		failure->has_waited = true;
		zkl_fail(failure, ZKL_TROUBLE_LOGIN, "Kerberos could not get a ticket: no answer from the %s",
				 source.resolving ? "name servers" : "KDC");
	}
	else if (host->failure.text[0] != '\0')
		zkl_fail(failure, host->failure.cause, "%s", host->failure.text);
	pthread_mutex_unlock(&mutex);
	return false;
}

void
zkl_tickets_refused(const char *name)
{
	Host	   *host;

	pthread_mutex_lock(&mutex);
	host = find_host(name);
	host->ticket.expires_at = 0;
	host->ticket.principal[0] = '\0';

	/* The server may have a new key, or the principal of its other name. */
	host->ticket.canonical_first = !host->ticket.canonical_first;
	host->due_at = 0;
	pthread_cond_signal(&wakeup);
	pthread_mutex_unlock(&mutex);
}

bool
zkl_tickets_next_failure(ZklFailure *failure)
{
	Host	   *host;

	pthread_mutex_lock(&mutex);
	for (host = hosts; host != NULL && !host->unreported;)
		host = host->next;
	if (host != NULL)
	{
		host->unreported = false;
		*failure = host->failure;
		failure->in_advance = true;
	}
	pthread_mutex_unlock(&mutex);
	return host != NULL;
}
