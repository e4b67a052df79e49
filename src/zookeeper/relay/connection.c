/*-------------------------------------------------------------------------
 *
 * connection.c
 *	  One connection of the client library, and the connection to a server that continues it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/relay/connection.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "zookeeper/relay/tickets.h"

/* The largest TLS record. */
#define BUFFER_SIZE		16384

#define OPERATION_CLOSE_SESSION	((uint32_t) -11)

/* How long the server gets to close the session; less than zkl_relay_stop() waits. */
#define CLOSE_PATIENCE	ZKL_MS(180)

/* How long a connection waits for a ticket: without one, and with one from the previous keytab. */
#define TICKET_PATIENCE		ZKL_MS(1000)
#define NEW_KEYTAB_PATIENCE	ZKL_MS(500)
#define TICKET_POLL			ZKL_MS(2)

/* One direction of an open connection. */
typedef struct Stream
{
	ZklSide		from;
	ZklSide		to;
	ZklSide		awaited_side;
	short		awaited;		/* the poll event that it needs there; 0 =
								 * none */
	ZklTlsResult last_read;
	size_t		len;			/* bytes in the buffer */
	size_t		ready;			/* of those, to be sent now */
	size_t		sent;			/* of those */
	size_t		next_packet;	/* requests only: the offset at which one
								 * begins; it may be beyond "len" */
	bool		closes_session; /* requests only: that request was read */
	char		bytes[BUFFER_SIZE];
} Stream;

/* ------------------------------------------------------------------------
 * Transfers and waits
 * ------------------------------------------------------------------------
 */

/* The poll event that an operation with this result waits for; 0 = none. */
static short
event_for(ZklTlsResult result)
{
	return (short) (result == ZKL_TLS_WAIT_READ ? POLLIN : result == ZKL_TLS_WAIT_WRITE ? POLLOUT : 0);
}

static bool
is_end(ZklTlsResult result)
{
	return result == ZKL_TLS_CLOSED || result == ZKL_TLS_BROKEN;
}

/* Read what has arrived, and add its length to "*done". */
ZklTlsResult
zkl_endpoint_read(ZklEndpoint *end, char *bytes, size_t size, size_t *done)
{
	ZklTlsResult result;
	ssize_t		rc;
	size_t		n = 0;

	if (end->tls != NULL)
		result = zkl_tls_read(end->tls, bytes, size, &n);
	else
	{
		rc = recv(end->fd, bytes, size, 0);
		result = rc > 0 ? ZKL_TLS_OK : rc < 0 && errno == EAGAIN ? ZKL_TLS_WAIT_READ : ZKL_TLS_CLOSED;
		n = (size_t) rc;
	}
	*done += result == ZKL_TLS_OK ? n : 0;
	return result;
}

/* Write what the socket takes, and add its length to "*done". */
ZklTlsResult
zkl_endpoint_write(ZklEndpoint *end, const char *bytes, size_t len, size_t *done)
{
	ZklTlsResult result;
	ssize_t		rc;
	size_t		n = 0;

	if (end->tls != NULL)
		result = zkl_tls_write(end->tls, bytes, len, &n);
	else
	{
		rc = send(end->fd, bytes, len, MSG_NOSIGNAL);
		result = rc > 0 ? ZKL_TLS_OK : rc < 0 && errno == EAGAIN ? ZKL_TLS_WAIT_WRITE : ZKL_TLS_CLOSED;
		n = (size_t) rc;
	}
	*done += result == ZKL_TLS_OK ? n : 0;
	return result;
}

/* Record that a side has ended with this result. Always returns false. */
static bool
fail_by(ZklConnection *connection, ZklSide side, ZklTlsResult result)
{
	ZklFailure *failure = &connection->failure;
	const char *label = connection->server->label;
	const ZklTls *tls = connection->ends[side].tls;

	/* The library gives a connection up when it has waited too long. */
	if (side == ZKL_SIDE_LIBRARY)
		return zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "%s does not answer", label);
	if (result == ZKL_TLS_BROKEN && zkl_tls_fault(tls) != ZKL_TLS_FAULT_CLOSED)
		return zkl_fail(failure,
						zkl_tls_fault(tls) == ZKL_TLS_FAULT_CERTIFICATE ? ZKL_TROUBLE_CERTIFICATE :
						ZKL_TROUBLE_CONNECTION,
						"%s: %s", label, zkl_tls_error(tls));

	/* ZooKeeper refuses a client certificate without an alert. */
	if (tls != NULL && zkl_tls_flaw(tls)[0] != '\0')
		return zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "%s closes the connection, probably because %s", label,
						zkl_tls_flaw(tls));
	failure->closed |= failure->text[0] == '\0';
	return zkl_fail(failure, ZKL_TROUBLE_CONNECTION, "%s closes the connection; its log says why", label);
}

/*
 * Wait for the events that "events" has for each side, and replace them with those that occurred.
 * Returns false if the library has closed the connection.
 *
 * The library has one connection at a time, so any other that arrives meanwhile is closed.
 *
 * poll() must not get more than three descriptors, because silence() in watchdog.c lowers the
 * process's limit to that number.
 */
static bool
await(ZklConnection *connection, short events[2], int timeout_ms)
{
	struct pollfd fds[3] = {
		{connection->ends[ZKL_SIDE_LIBRARY].fd, (short) (events[ZKL_SIDE_LIBRARY] | POLLRDHUP), 0},
		{events[ZKL_SIDE_SERVER] != 0 ? connection->ends[ZKL_SIDE_SERVER].fd : -1, events[ZKL_SIDE_SERVER], 0},
		{connection->can_accept ? connection->listener : -1, POLLIN, 0}
	};

	if ((poll(fds, 3, timeout_ms) < 0 && errno != EINTR) || (fds[0].revents & (POLLRDHUP | POLLHUP | POLLERR)) != 0)
		return false;
	events[ZKL_SIDE_LIBRARY] = fds[0].revents;
	events[ZKL_SIDE_SERVER] = fds[1].revents;
	if (fds[2].revents != 0)
	{
		int			fd = accept4(connection->listener, NULL, NULL, SOCK_CLOEXEC);

		if (fd >= 0)
			close(fd);
		else if (errno != EAGAIN && errno != ECONNABORTED)
			connection->can_accept = false;
	}
	return true;
}

/* Wait until an operation with this result is worth repeating. Returns false if the connection has ended. */
static bool
proceed(ZklConnection *connection, ZklSide side, ZklTlsResult result)
{
	short		events[2] = {0, 0};

	if (is_end(result))
		return fail_by(connection, side, result);
	events[side] = event_for(result);
	return result == ZKL_TLS_OK || await(connection, events, -1) || fail_by(connection, ZKL_SIDE_LIBRARY, result);
}

static bool
receive_all(void *arg, ZklSide from, void *bytes, size_t len)
{
	ZklConnection *connection = arg;

	for (size_t done = 0; done < len;)
		if (!proceed(connection, from,
					 zkl_endpoint_read(&connection->ends[from], (char *) bytes + done, len - done, &done)))
			return false;
	return true;
}

static bool
send_all(void *arg, ZklSide to, const void *bytes, size_t len)
{
	ZklConnection *connection = arg;
	ZklEndpoint *end = &connection->ends[to];

	for (size_t done = 0; done < len;)
	{
		ZklTlsResult result = zkl_endpoint_write(end, (const char *) bytes + done, len - done, &done);
		char		byte;

		/*
		 * In TLS 1.3, the server checks the client's certificate after the
		 * client has finished the handshake. Its alert may still be unread.
		 */
		if (result == ZKL_TLS_BROKEN)
			(void) zkl_endpoint_read(end, &byte, 1, &done);
		if (!proceed(connection, to, result))
			return false;
	}
	return true;
}

/* ------------------------------------------------------------------------
 * Opening
 * ------------------------------------------------------------------------
 */

static void
send_without_delay(int fd)
{
	int			on = 1;

	(void) setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
}

void
zkl_connection_begin(ZklConnection *connection, int fd, const ZklRelayServer *server)
{
	send_without_delay(fd);
	connection->server = server;
	connection->ends[ZKL_SIDE_LIBRARY].fd = fd;
	connection->ends[ZKL_SIDE_SERVER].fd = -1;
	connection->can_accept = true;
	memset(&connection->failure, 0, sizeof(connection->failure));
}

/* Wait until that time. Returns whether the library still has the connection open. */
static bool
is_wanted_at(ZklConnection *connection, ZklTime time)
{
	ZklTime		left;

	do
	{
		short		events[2] = {0, 0};

		left = time - zkl_now();
		if (!await(connection, events, left > 0 ? (int) (left / 1000 + 1) : 0))
			return false;
	} while (left > 0);
	return true;
}

static bool
connect_to_server(ZklConnection *connection)
{
	const ZklRelayServer *server = connection->server;
	struct addrinfo hints = {.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV, .ai_socktype = SOCK_STREAM};
	struct addrinfo *address;
	int			rc = getaddrinfo(server->address, server->port, &hints, &address);
	int			fd;
	int			error;

	if (rc != 0)
		return zkl_fail(&connection->failure, ZKL_TROUBLE_CONNECTION, "no connection to %s: %s", server->label,
						gai_strerror(rc));
	fd = socket(address->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	connection->ends[ZKL_SIDE_SERVER].fd = fd;

	/* Calling connect() again gives the outcome. */
	do
		error = fd >= 0 && connect(fd, address->ai_addr, address->ai_addrlen) == 0 ? 0 : errno;
	while ((error == EINPROGRESS || error == EALREADY) && proceed(connection, ZKL_SIDE_SERVER, ZKL_TLS_WAIT_WRITE));
	freeaddrinfo(address);

	if (error == ECONNREFUSED)
		return zkl_fail(&connection->failure, ZKL_TROUBLE_CONNECTION, "connection refused: nothing listens at %s",
						server->label);
	if (error != 0 && error != EISCONN)
		return zkl_fail(&connection->failure, ZKL_TROUBLE_CONNECTION, "no connection to %s: %s", server->label,
						strerror(error));
	send_without_delay(fd);
	return true;
}

static bool
start_tls(ZklConnection *connection)
{
	ZklEndpoint *end = &connection->ends[ZKL_SIDE_SERVER];
	char		error[ZKL_FAILURE_SIZE];
	ZklTlsResult result;

	end->tls = zkl_tls_new(end->fd, ZKL_COORDINATOR_ZOOKEEPER, connection->server->name, connection->tls_files,
						   error, sizeof(error));
	if (end->tls == NULL)
		return zkl_fail(&connection->failure, ZKL_TROUBLE_TLS_FILES, "%s", error);
	while ((result = zkl_tls_handshake(end->tls)) != ZKL_TLS_OK)
		if (!proceed(connection, ZKL_SIDE_SERVER, result))
			return false;
	return true;
}

/* Give the thread of tickets.h time for this server's ticket. Returns whether the library still waits. */
static bool
await_ticket(ZklConnection *connection)
{
	const char *host = connection->server->name;
	ZklTime		until = zkl_now() + (zkl_tickets_get(host, NULL) ? NEW_KEYTAB_PATIENCE : TICKET_PATIENCE);

	zkl_tickets_request(host);
	while (zkl_tickets_pending(host) && zkl_now() < until)
		if (!is_wanted_at(connection, zkl_now() + TICKET_POLL))
			return false;
	return true;
}

/*
 * A handshake renews the session and keeps its locks from other servers. So the password or the
 * ticket comes first, and without one the server gets no handshake.
 */
static bool
log_in(ZklConnection *connection)
{
	const ZklMechanism *mechanism = connection->mechanism;
	ZklLogin	login = {
		.receive = receive_all,
		.send = send_all,
		.arg = connection,
		.server = connection->server->label,
		.mechanism = mechanism,
		.token = &connection->token,
		.failure = &connection->failure
	};
	bool		accepted;

	if (mechanism == NULL)
		return zkl_login(&login);
	if (mechanism->obtain != NULL && !await_ticket(connection))
		return false;
	login.state = mechanism->start(connection->credentials_file, connection->server->name, login.token, login.failure);
	if (login.state == NULL)
		return false;
	accepted = is_wanted_at(connection, 0) && zkl_login(&login);
	mechanism->end(login.state);
	explicit_bzero(login.token, sizeof(ZklToken));
	return accepted;
}

bool
zkl_connection_open(ZklConnection *connection, ZklTime earliest)
{
	return is_wanted_at(connection, earliest) && connect_to_server(connection) &&
		(connection->tls_files == NULL || start_tls(connection)) && log_in(connection);
}

void
zkl_connection_close(ZklConnection *connection)
{
	for (int side = ZKL_SIDE_LIBRARY; side <= ZKL_SIDE_SERVER; side++)
	{
		zkl_tls_free(connection->ends[side].tls);
		connection->ends[side].tls = NULL;
		if (connection->ends[side].fd >= 0)
			close(connection->ends[side].fd);
	}
}

/* ------------------------------------------------------------------------
 * Forwarding
 * ------------------------------------------------------------------------
 */

/*
 * The library writes a request's length and its body separately. A length without its body stays
 * in the buffer, because it would cost a TLS record and wake the server for nothing.
 */
static size_t
without_lone_length(Stream *stream)
{
	while (stream->next_packet + 4 < stream->len)
	{
		const char *packet = stream->bytes + stream->next_packet;

		/* length, xid, operation */
		if (stream->next_packet + 12 <= stream->len && zkl_get_uint32(packet + 8) == OPERATION_CLOSE_SESSION)
			stream->closes_session = true;
		stream->next_packet += 4 + (size_t) zkl_get_uint32(packet);
	}
	return stream->next_packet < stream->len ? stream->next_packet : stream->len;
}

/* Drop what was sent from the buffer, and read what has arrived. */
static void
refill(Stream *stream, ZklEndpoint *from)
{
	stream->len -= stream->sent;
	memmove(stream->bytes, stream->bytes + stream->sent, stream->len);
	if (stream->from == ZKL_SIDE_LIBRARY)
		stream->next_packet -= stream->sent;
	stream->sent = 0;

	do
	{
		stream->last_read = zkl_endpoint_read(from, stream->bytes + stream->len, BUFFER_SIZE - stream->len,
											  &stream->len);

		/* A short read has emptied a plain socket. OpenSSL may hold more. */
		if (stream->last_read == ZKL_TLS_OK && from->tls == NULL && stream->len < BUFFER_SIZE)
			stream->last_read = ZKL_TLS_WAIT_READ;
	} while (stream->last_read == ZKL_TLS_OK && stream->len < BUFFER_SIZE);
	stream->ready = stream->from == ZKL_SIDE_LIBRARY ? without_lone_length(stream) : stream->len;
}

/* Copy at most one buffer, and note what the stream waits for. Returns false if it has ended. */
static bool
advance(ZklConnection *connection, Stream *stream)
{
	ZklTlsResult result = ZKL_TLS_OK;

	if (stream->sent == stream->ready)
		refill(stream, &connection->ends[stream->from]);
	while (result == ZKL_TLS_OK && stream->sent < stream->ready)
		result = zkl_endpoint_write(&connection->ends[stream->to], stream->bytes + stream->sent,
									stream->ready - stream->sent,
									&stream->sent);
	stream->awaited_side = result == ZKL_TLS_OK ? stream->from : stream->to;
	if (result == ZKL_TLS_OK)
		result = stream->last_read;
	stream->awaited = event_for(result);
	return !is_end(result) || fail_by(connection, stream->awaited_side, result);
}

/* Advance both streams as far as they can go, or wait. Returns false if the connection has ended. */
static bool
turn(ZklConnection *connection, Stream streams[2])
{
	short		events[2] = {0, 0};
	int			timeout_ms = -1;

	for (Stream *stream = streams; stream < streams + 2; stream++)
	{
		if (stream->awaited == 0 && !advance(connection, stream))
			return false;
		if (stream->awaited == 0)
			timeout_ms = 0;
		events[stream->awaited_side] = (short) (events[stream->awaited_side] | stream->awaited);
	}
	if (!await(connection, events, timeout_ms))
		return fail_by(connection, ZKL_SIDE_LIBRARY, ZKL_TLS_CLOSED);
	for (Stream *stream = streams; stream < streams + 2; stream++)
		if ((events[stream->awaited_side] & (stream->awaited | POLLHUP | POLLERR)) != 0)
			stream->awaited = 0;
	return true;
}

/*
 * Discard replies until the server closes the connection, as it does with the session. Closing a
 * socket with unread replies resets it, and the server may then drop the requests it has not read.
 */
static void
await_end_of_session(ZklEndpoint *server, char *scratch)
{
	ZklTime		until = zkl_now() + CLOSE_PATIENCE;

	for (ZklTime left = CLOSE_PATIENCE; left > 0; left = until - zkl_now())
	{
		size_t		ignored = 0;
		ZklTlsResult result = zkl_endpoint_read(server, scratch, BUFFER_SIZE, &ignored);
		struct pollfd fd = {server->fd, event_for(result), 0};

		if (is_end(result))
			return;
		if (fd.events != 0)
			(void) poll(&fd, 1, (int) (left / 1000 + 1));
	}
}

void
zkl_connection_forward(ZklConnection *connection)
{
	Stream		streams[2] = {
		{.from = ZKL_SIDE_LIBRARY, .to = ZKL_SIDE_SERVER},
		{.from = ZKL_SIDE_SERVER, .to = ZKL_SIDE_LIBRARY}
	};

	while (turn(connection, streams))
		;

	/*
	 * Pass on the last bytes of the side that has ended. The library takes
	 * any reply for the one to its request to close the session, and can be
	 * gone before that request was read.
	 */
	for (Stream *stream = streams; stream < streams + 2; stream++)
		while (!is_end(stream->last_read) && advance(connection, stream) && stream->awaited == 0)
			;
	if (streams[0].closes_session && !is_end(streams[1].last_read))
		await_end_of_session(&connection->ends[ZKL_SIDE_SERVER], streams[1].bytes);
}
