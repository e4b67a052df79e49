/*-------------------------------------------------------------------------
 *
 * relay.c
 *	  The relay's port and thread, the choice of the server, and reports of failures. See relay.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/relay/relay.h"

#include <assert.h>
#include <errno.h>
#include <locale.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/resolve.h"
#include "common/thread.h"
#include "zookeeper/relay/addresses.h"
#include "zookeeper/relay/tickets.h"

/* After a wrong certificate or wrong credentials, that server is not tried for this long. */
#define REFUSAL_PAUSE		ZKL_MS(1000)

/*
 * Other failures cause that pause when they have lasted this long. An election is over by then, and a
 * wrong port would otherwise fill the server's log.
 */
#define LASTING_FAILURE		ZKL_MS(10000)

#define LAST_BYTES_WAIT_MS	200

/* The pause when no descriptor is available for a connection. */
#define ACCEPT_RETRY_MS		20

typedef struct Candidate
{
	ZklRelayServer server;
	ZklTime		paused_until;	/* the thread's */
	ZklFailure	unreported;		/* protected by the mutex */
} Candidate;

struct ZklRelay
{
	bool		(*is_own) (int fd);
	char		endpoint[sizeof("127.0.0.1:65535")];	/* of its port */
	int			ncandidates;
	Candidate	candidates[ZKL_ADDRESSES_MAX];
	ZklConnection connection;	/* the thread's */
	ZklTime		failing_since;	/* the thread's; the start, or the end of the
								 * latest open connection */

	pthread_mutex_t mutex;		/* protects the rest */
	int			current;		/* the candidate of the latest connection */
	bool		forwarding;
	bool		stopped;		/* the thread frees the relay */
};

static const ZklMechanism *
mechanism_of(ZklSasl sasl)
{
	return sasl == ZKL_SASL_DIGEST_MD5 ? &zkl_digest_md5 : sasl == ZKL_SASL_GSSAPI ? &zkl_gssapi : NULL;
}

static void
free_relay(ZklRelay *relay)
{
	if (relay->connection.listener >= 0)
		close(relay->connection.listener);
	pthread_mutex_destroy(&relay->mutex);
	free(relay);
}

/* ------------------------------------------------------------------------
 * The thread
 * ------------------------------------------------------------------------
 */

static bool
uses_tickets(const ZklRelay *relay)
{
	return relay->connection.mechanism != NULL && relay->connection.mechanism->obtain != NULL;
}

/*
 * Returns the next server in turn that is not paused, or else the one whose pause ends first. While
 * any server has a ticket, those without one are left out.
 */
static Candidate *
choose_server(ZklRelay *relay)
{
	ZklTime		now = zkl_now();
	int			best = -1;
	bool		best_is_ready = false;

	pthread_mutex_lock(&relay->mutex);
	for (int step = 1; step <= relay->ncandidates; step++)
	{
		int			i = (relay->current + step) % relay->ncandidates;
		const Candidate *candidate = &relay->candidates[i];
		bool		ready = !uses_tickets(relay) || zkl_tickets_get(candidate->server.name, NULL);

		if (best < 0 || (ready != best_is_ready ? ready :
						 relay->candidates[best].paused_until > now &&
						 candidate->paused_until < relay->candidates[best].paused_until))
		{
			best = i;
			best_is_ready = ready;
		}
	}
	assert(best >= 0);
	relay->current = best;
	pthread_mutex_unlock(&relay->mutex);
	return &relay->candidates[best];
}

/* Serve one connection of the library to its end. */
static void
serve(ZklRelay *relay, int fd)
{
	Candidate  *candidate = choose_server(relay);
	ZklConnection *connection = &relay->connection;
	const ZklFailure *failure = &connection->failure;

	if (uses_tickets(relay))
		zkl_tickets_hurry();
	zkl_connection_begin(connection, fd, &candidate->server);
	if (zkl_connection_open(connection, candidate->paused_until))
	{
		pthread_mutex_lock(&relay->mutex);
		relay->forwarding = true;
		for (int i = 0; i < relay->ncandidates; i++)
			relay->candidates[i].unreported.superseded = true;
		pthread_mutex_unlock(&relay->mutex);
		zkl_connection_forward(connection);
		relay->failing_since = zkl_now();
	}
	if (failure->text[0] != '\0' && !failure->has_waited &&
		(failure->cause != ZKL_TROUBLE_CONNECTION || zkl_now() - relay->failing_since >= LASTING_FAILURE))
		candidate->paused_until = zkl_now() + REFUSAL_PAUSE;

	/* The failure is there when the main thread learns of the end. */
	pthread_mutex_lock(&relay->mutex);
	relay->forwarding = false;
	if (failure->text[0] != '\0')
		candidate->unreported = *failure;
	pthread_mutex_unlock(&relay->mutex);
	zkl_connection_close(connection);
}

static bool
is_stopped(ZklRelay *relay)
{
	bool		stopped;

	pthread_mutex_lock(&relay->mutex);
	stopped = relay->stopped;
	pthread_mutex_unlock(&relay->mutex);
	return stopped;
}

static void *
relay_main(void *arg)
{
	ZklRelay   *relay = arg;
	locale_t	locale = newlocale(LC_ALL_MASK, "C", (locale_t) 0);

	/* The main thread changes the process's locale at a reload. */
	if (locale != (locale_t) 0)
		uselocale(locale);
	while (!is_stopped(relay))
	{
		struct pollfd listener = {relay->connection.listener, POLLIN, 0};
		int			fd;

		(void) poll(&listener, 1, -1);
		fd = accept4(listener.fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
		if (fd < 0)
			usleep(ACCEPT_RETRY_MS * 1000);
		else if (relay->is_own(fd))
			serve(relay, fd);
		else
			close(fd);
	}
	free_relay(relay);
	if (locale != (locale_t) 0)
		freelocale(uselocale(LC_GLOBAL_LOCALE));
	return NULL;
}

/* ------------------------------------------------------------------------
 * The main thread
 * ------------------------------------------------------------------------
 */

/*
 * The exit handlers of OpenSSL and Kerberos free global data that a relay's thread may be using, and
 * a crash of the worker restarts the whole server. PostgreSQL has cleaned up before it calls exit(),
 * and the worker's exit code is always 1.
 */
static void
skip_exit_handlers(void)
{
	(void) fflush(NULL);
	_exit(1);
}

/* Handlers run in reverse order, so OpenSSL must register its own first. */
static bool
guard_exit(void)
{
	static bool guarded = false;

	(void) zkl_tls_init();
	guarded = guarded || atexit(skip_exit_handlers) == 0;
	return guarded;
}

/* Read "address:port=name". Returns the end of that entry. */
static const char *
read_server(const char *entry, ZklRelayServer *server)
{
	const char *name = strchr(entry, '=') + 1;
	const char *port = (const char *) memrchr(entry, ':', name - entry) + 1;
	int			len = (int) strcspn(name, ",");

	snprintf(server->address, sizeof(server->address), "%.*s", (int) (port - 1 - entry), entry);
	snprintf(server->port, sizeof(server->port), "%.*s", (int) (name - 1 - port), port);

	/*
	 * Certificates and principals lack the dot at the end of an absolute
	 * name.
	 */
	snprintf(server->name, sizeof(server->name), "%.*s", len > 1 && name[len - 1] == '.' ? len - 1 : len, name);
	snprintf(server->label, sizeof(server->label), strchr(server->name, ':') != NULL ? "[%.60s]:%.5s" : "%.62s:%.5s",
			 server->name, server->port);
	return name + len;
}

/* On a machine with IPv6 only, the library refuses 127.0.0.1. */
static bool
open_port(ZklRelay *relay)
{
	bool		ipv4 = zkl_library_keeps("127.0.0.1");
	struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	struct sockaddr_in6 in6 = {.sin6_family = AF_INET6, .sin6_addr = IN6ADDR_LOOPBACK_INIT};
	struct sockaddr *address = ipv4 ? (struct sockaddr *) &in : (struct sockaddr *) &in6;
	socklen_t	len = ipv4 ? sizeof(in) : sizeof(in6);
	int			fd = socket(ipv4 ? AF_INET : AF_INET6, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

	relay->connection.listener = fd;
	if (fd < 0 || bind(fd, address, len) != 0 || listen(fd, SOMAXCONN) != 0 || getsockname(fd, address, &len) != 0)
		return false;
	snprintf(relay->endpoint, sizeof(relay->endpoint), "%s:%u", ipv4 ? "127.0.0.1" : "::1",
			 ntohs(ipv4 ? in.sin_port : in6.sin6_port));
	return true;
}

static bool
order_tickets(const ZklRelay *relay, const ZklRelayTarget *target)
{
	for (int i = 0; i < relay->ncandidates && uses_tickets(relay); i++)
		if (!zkl_tickets_add(relay->connection.mechanism, target->credentials_file, target->krb_service_name,
							 relay->candidates[i].server.name))
			return false;
	return true;
}

const char *
zkl_relay_missing(const ZklRelayTarget *target)
{
	const char *missing = target->tls_files != NULL ? zkl_tls_init() : NULL;

	return missing == NULL && target->sasl != ZKL_SASL_OFF ? mechanism_of(target->sasl)->missing : missing;
}

ZklRelay *
zkl_relay_start(const ZklRelayTarget *target, bool (*is_own) (int fd))
{
	ZklRelay   *relay = guard_exit() ? calloc(1, sizeof(ZklRelay)) : NULL;
	const char *list = target->servers;
	int			error;

	if (relay == NULL)
		return NULL;
	pthread_mutex_init(&relay->mutex, NULL);
	relay->is_own = is_own;
	relay->failing_since = zkl_now();
	relay->connection.tls_files = target->tls_files;
	relay->connection.mechanism = mechanism_of(target->sasl);
	relay->connection.credentials_file = target->credentials_file;
	do
		list = read_server(list, &relay->candidates[relay->ncandidates++].server);
	while (*list++ == ',' && relay->ncandidates < ZKL_ADDRESSES_MAX);

	/* Not all PostgreSQL servers begin with the same node. */
	relay->current = (int) (zkl_now() % relay->ncandidates);
	error = !open_port(relay) ? errno :
		!order_tickets(relay, target) || !zkl_thread_start(relay_main, relay, NULL) ? EAGAIN : 0;
	if (error == 0)
		return relay;
	free_relay(relay);
	errno = error;
	return NULL;
}

/* The library pauses at the end of its list, so that has one entry for each server. */
char *
zkl_relay_hosts(const ZklRelay *relay, const char *chroot)
{
	char		list[ZKL_ADDRESSES_MAX * sizeof(relay->endpoint)] = "";
	char	   *end = list;

	for (int i = 0; i < relay->ncandidates; i++)
		end = stpcpy(stpcpy(end, i > 0 ? "," : ""), relay->endpoint);
	return zkl_library_hosts(list, chroot);
}

void
zkl_relay_server(ZklRelay *relay, char *buf, size_t size)
{
	const ZklRelayServer *server;

	pthread_mutex_lock(&relay->mutex);
	server = &relay->candidates[relay->current].server;
	pthread_mutex_unlock(&relay->mutex);
	snprintf(buf, size, strchr(server->address, ':') != NULL ? "[%s]:%s" : "%s:%s", server->address, server->port);
}

bool
zkl_relay_find_server(const char *servers, const ZklHostPort *address, ZklRelayServer *server)
{
	do
	{
		servers = read_server(servers, server);
		if (strcmp(server->address, address->host) == 0 && strcmp(server->port, address->port) == 0)
			return true;
	} while (*servers++ == ',');
	return false;
}

bool
zkl_relay_next_failure(ZklRelay *relay, ZklFailure *failure)
{
	memset(failure, 0, sizeof(*failure));
	pthread_mutex_lock(&relay->mutex);

	/* The latest failure comes last. */
	for (int step = 1; step <= relay->ncandidates && failure->text[0] == '\0'; step++)
	{
		ZklFailure *unreported = &relay->candidates[(relay->current + step) % relay->ncandidates].unreported;

		if (unreported->text[0] != '\0')
			*failure = *unreported;
		unreported->text[0] = '\0';
	}
	pthread_mutex_unlock(&relay->mutex);
	return failure->text[0] != '\0' || (uses_tickets(relay) && zkl_tickets_next_failure(failure));
}

void
zkl_relay_stop(ZklRelay *relay)
{
	ZklTime		until = zkl_now() + ZKL_MS(LAST_BYTES_WAIT_MS);

	pthread_mutex_lock(&relay->mutex);
	while (relay->forwarding && zkl_now() < until)
	{
		pthread_mutex_unlock(&relay->mutex);
		usleep(1000);
		pthread_mutex_lock(&relay->mutex);
	}
	relay->stopped = true;

	/* This refuses new connections, and wakes the thread. */
	shutdown(relay->connection.listener, SHUT_RDWR);
	pthread_mutex_unlock(&relay->mutex);
}
