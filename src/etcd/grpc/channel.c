/*-------------------------------------------------------------------------
 *
 * channel.c
 *	  One connection to one member of an etcd cluster: calls and streams of gRPC.
 *
 * nghttp2 calls back while it is given bytes; nothing is closed or freed in there. What a
 * callback learns goes into the list of what was heard, which the owner takes from later.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/grpc/channel.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <nghttp2/nghttp2.h>

#include "common/trouble.h"
#include "etcd/grpc/frame.h"

/* What a peer may send before it must wait for us: more than a burst of events. */
#define WINDOW			(4 * 1024 * 1024)

/* Frames are gathered up to this, one is no larger, and one more has room. */
#define WRITE_SIZE		(17 * 1024)

#define READ_SIZE		(64 * 1024)
#define READS_AT_ONCE	64		/* then others have their turn */

#define NAME_SIZE		288		/* of a host, with port and brackets */

/* A call, or the stream. */
typedef struct Stream
{
	struct Stream *next;
	void	   *cookie;
	int32_t		id;
	bool		is_call;
	bool		needs_leader;	/* etcd ends it when there is none */
	bool		sent;			/* its headers went out */
	bool		whole;			/* nothing more will be written */

	/* to be sent, framed */
	uint8_t    *out;
	size_t		out_len;
	size_t		out_sent;

	/* what came */
	int			http_status;	/* 0 = none yet */
	bool		is_grpc;		/* by its content type */
	int			code;
	char		text[ZKL_ETCD_TEXT_SIZE];
	bool		bad;			/* a frame that cannot be read */
	ZklEtcdFrame frame;
	int			messages;
	uint8_t    *bytes;			/* a call's only message */
	size_t		len;
} Stream;

typedef struct Heard
{
	struct Heard *next;
	ZklEtcdHeard what;
	uint8_t    *bytes;
} Heard;

struct ZklEtcdChannel
{
	ZklEtcdChannelState state;
	int			epoll;
	int			fd;
	uint32_t	waits_for;		/* epoll's events */
	bool		connected;		/* the socket is */
	bool		wants_write;	/* to go on with the handshake, or with a
								 * write: the socket is full */
	bool		read_wants_write;	/* TLS has to say something before the
									 * next read, and the socket is full */
	ZklTls	   *tls;
	bool		secured;		/* its handshake is over */
	nghttp2_session *session;
	char		authority[NAME_SIZE];
	char	   *token;
	char		error[ZKL_ETCD_TEXT_SIZE];
	uint8_t		first[8];		/* bytes that ever came */
	size_t		nfirst;

	/* what nghttp2 has handed over and the socket has not taken */
	uint8_t		frames[2 * WRITE_SIZE];
	const uint8_t *out;
	size_t		out_len;

	Stream	   *streams;		/* that have not ended */
	Stream	   *stream;			/* the one that is none of a call's; NULL =
								 * none */

	Heard	   *heard;			/* oldest first */
	Heard	   *heard_last;
	Heard	   *taken;			/* the owner looks at it */
	void		(*fail) (const char *message);	/* does not return */
};

static bool begin_http(ZklEtcdChannel *channel);

/* ------------------------------------------------------------------------
 * What was heard
 * ------------------------------------------------------------------------
 */

static Heard *
hear(ZklEtcdChannel *channel, ZklEtcdHeardKind kind)
{
	Heard	   *heard = calloc(1, sizeof(*heard));

	if (heard == NULL)
	{
		channel->fail("out of memory");
		abort();
	}
	heard->what.kind = kind;
	heard->what.code = ZKL_ETCD_CODE_NONE;
	if (channel->heard == NULL)
		channel->heard = heard;
	else
		channel->heard_last->next = heard;
	channel->heard_last = heard;
	return heard;
}

/* Bytes that go with it. */
static void
hear_bytes(Heard *heard, uint8_t *bytes, size_t len)
{
	heard->bytes = bytes;
	heard->what.bytes = bytes;
	heard->what.len = len;
}

static void
forget_taken(ZklEtcdChannel *channel)
{
	if (channel->taken == NULL)
		return;
	free(channel->taken->bytes);
	free(channel->taken);
	channel->taken = NULL;
}

bool
zkl_etcd_channel_next(ZklEtcdChannel *channel, ZklEtcdHeard *heard)
{
	forget_taken(channel);
	if (channel->heard == NULL)
		return false;
	channel->taken = channel->heard;
	channel->heard = channel->taken->next;
	*heard = channel->taken->what;
	return true;
}

/* ------------------------------------------------------------------------
 * Streams
 * ------------------------------------------------------------------------
 */

static Stream *
stream_of(ZklEtcdChannel *channel, int32_t id)
{
	for (Stream *stream = channel->streams; stream != NULL; stream = stream->next)
		if (stream->id == id)
			return stream;
	return NULL;
}

static void
free_stream(ZklEtcdChannel *channel, Stream *stream)
{
	Stream	  **link = &channel->streams;

	while (*link != stream)
		link = &(*link)->next;
	*link = stream->next;
	if (channel->stream == stream)
		channel->stream = NULL;
	free(stream->out);
	free(stream->bytes);
	zkl_etcd_frame_free(&stream->frame);
	free(stream);
}

/* It has ended, and this is what became of it. */
static void
end_stream(ZklEtcdChannel *channel, Stream *stream, ZklEtcdOutcome outcome, const char *text)
{
	Heard	   *heard = hear(channel, stream->is_call ? ZKL_ETCD_HEARD_ANSWER : ZKL_ETCD_HEARD_END);

	heard->what.cookie = stream->cookie;
	heard->what.outcome = outcome;
	heard->what.code = stream->code;
	snprintf(heard->what.text, sizeof(heard->what.text), "%s", text);
	if (outcome == ZKL_ETCD_DONE && stream->is_call)
	{
		hear_bytes(heard, stream->bytes, stream->len);
		stream->bytes = NULL;
	}
	free_stream(channel, stream);
}

/* HTTP/2 says that a stream is over. What has gRPC said before? */
static void
close_stream(ZklEtcdChannel *channel, Stream *stream, uint32_t error_code)
{
	char		text[ZKL_ETCD_TEXT_SIZE];

	if (!stream->sent || (stream->http_status == 0 &&
						  zkl_etcd_outcome_of_reset(error_code) == ZKL_ETCD_NOT_EXECUTED))
		end_stream(channel, stream, ZKL_ETCD_NOT_EXECUTED, "the server did not accept the request");
	else if (stream->http_status != 0 && (stream->http_status != 200 || !stream->is_grpc))
	{
		stream->code = ZKL_ETCD_CODE_NONE;
		snprintf(text, sizeof(text), "the server is not etcd (HTTP status %d)",
				 stream->http_status);
		end_stream(channel, stream, ZKL_ETCD_UNKNOWN, text);
	}
	else if (stream->bad && stream->frame.len > ZKL_ETCD_FRAME_MAX)
	{
		stream->code = ZKL_ETCD_CODE_EXHAUSTED;
		end_stream(channel, stream, ZKL_ETCD_UNKNOWN, "the response is too long");
	}
	else if (stream->bad || stream->frame.nhead > 0)
		end_stream(channel, stream, ZKL_ETCD_UNKNOWN, "invalid response (not etcd's protocol)");
	else if (stream->code != ZKL_ETCD_CODE_NONE && error_code == NGHTTP2_NO_ERROR)
		end_stream(channel, stream,
				   zkl_etcd_outcome_of_status(stream->code, stream->text, stream->messages), stream->text);
	else
		end_stream(channel, stream, ZKL_ETCD_UNKNOWN, "the request was interrupted");
}

/* A message is whole. */
static void
take_message(ZklEtcdChannel *channel, Stream *stream)
{
	size_t		len = stream->frame.len;
	uint8_t    *bytes = zkl_etcd_frame_detach(&stream->frame);

	stream->messages++;
	if (!stream->is_call)
	{
		Heard	   *heard = hear(channel, ZKL_ETCD_HEARD_MESSAGE);

		heard->what.cookie = stream->cookie;
		hear_bytes(heard, bytes, len);
		return;
	}
	/* a second one makes the outcome unknown, by the count */
	free(stream->bytes);
	stream->bytes = bytes;
	stream->len = len;
}

/* ------------------------------------------------------------------------
 * nghttp2's callbacks
 * ------------------------------------------------------------------------
 */

static bool
equals(const uint8_t *bytes, size_t len, const char *text)
{
	return len == strlen(text) && memcmp(bytes, text, len) == 0;
}

/* A small number; -1 if it is none. */
static int
read_number(const uint8_t *bytes, size_t len)
{
	int			number = 0;

	if (len == 0 || len > 4)
		return -1;
	for (size_t i = 0; i < len; i++)
	{
		if (bytes[i] < '0' || bytes[i] > '9')
			return -1;
		number = number * 10 + (bytes[i] - '0');
	}
	return number;
}

static int
on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
		  size_t namelen, const uint8_t *value, size_t valuelen, uint8_t flags, void *arg)
{
	Stream	   *stream = stream_of(arg, frame->hd.stream_id);

	(void) session;
	(void) flags;
	if (stream == NULL)
		return 0;
	if (equals(name, namelen, ":status"))
		stream->http_status = read_number(value, valuelen);
	else if (equals(name, namelen, "content-type"))
		stream->is_grpc = valuelen >= 16 && memcmp(value, "application/grpc", 16) == 0;
	else if (equals(name, namelen, "grpc-status"))
		/* one that is no number is one that we do not know */
		stream->code = read_number(value, valuelen) >= 0 ? read_number(value, valuelen) : 2;
	else if (equals(name, namelen, "grpc-message"))
	{
		snprintf(stream->text, sizeof(stream->text), "%.*s", (int) valuelen, (const char *) value);
		zkl_etcd_percent_decode(stream->text);
	}
	return 0;
}

static int
on_data(nghttp2_session *session, uint8_t flags, int32_t id, const uint8_t *bytes, size_t len,
		void *arg)
{
	Stream	   *stream = stream_of(arg, id);

	(void) session;
	(void) flags;
	/* what comes with another status or type is no message */
	if (stream == NULL || stream->bad || stream->http_status != 200 || !stream->is_grpc)
		return 0;
	while (len > 0)
	{
		switch (zkl_etcd_frame_take(&stream->frame, &bytes, &len))
		{
			case ZKL_ETCD_FRAME_MORE:
				break;
			case ZKL_ETCD_FRAME_WHOLE:
				take_message(arg, stream);
				break;
			case ZKL_ETCD_FRAME_BAD:
				stream->bad = true;
				return nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, id, NGHTTP2_CANCEL);
		}
	}
	return 0;
}

static int
on_stream_close(nghttp2_session *session, int32_t id, uint32_t error_code, void *arg)
{
	Stream	   *stream = stream_of(arg, id);

	(void) session;
	if (stream != NULL)
		close_stream(arg, stream, error_code);
	return 0;
}

static int
on_frame_send(nghttp2_session *session, const nghttp2_frame *frame, void *arg)
{
	(void) session;
	if (frame->hd.type == NGHTTP2_HEADERS)
	{
		Stream	   *stream = stream_of(arg, frame->hd.stream_id);

		if (stream != NULL)
			stream->sent = true;
	}
	return 0;
}

/* A request that was queued and cannot go out any more, for a GOAWAY or a limit. */
static int
on_frame_not_send(nghttp2_session *session, const nghttp2_frame *frame, int error, void *arg)
{
	(void) session;
	(void) error;
	if (frame->hd.type == NGHTTP2_HEADERS)
	{
		Stream	   *stream = stream_of(arg, frame->hd.stream_id);

		if (stream != NULL)
			close_stream(arg, stream, ZKL_ETCD_REFUSED_STREAM);
	}
	return 0;
}

static int
on_frame_recv(nghttp2_session *session, const nghttp2_frame *frame, void *arg)
{
	ZklEtcdChannel *channel = arg;

	(void) session;
	if (frame->hd.type == NGHTTP2_SETTINGS && (frame->hd.flags & NGHTTP2_FLAG_ACK) == 0 &&
		channel->state == ZKL_ETCD_CHANNEL_CONNECTING)
	{
		channel->state = ZKL_ETCD_CHANNEL_READY;
		(void) hear(channel, ZKL_ETCD_HEARD_READY);
	}
	if (frame->hd.type == NGHTTP2_GOAWAY && channel->state != ZKL_ETCD_CHANNEL_DRAINING)
	{
		channel->state = ZKL_ETCD_CHANNEL_DRAINING;
		(void) hear(channel, ZKL_ETCD_HEARD_DRAINING);
	}
	return 0;
}

/* What there is to send on a stream. */
static ssize_t
read_out(nghttp2_session *session, int32_t id, uint8_t *buf, size_t size, uint32_t *flags,
		 nghttp2_data_source *source, void *arg)
{
	Stream	   *stream = stream_of(arg, id);
	size_t		n;

	(void) session;
	(void) source;
	if (stream == NULL)
		return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
	n = stream->out_len - stream->out_sent;
	if (n > size)
		n = size;
	if (n > 0)
		memcpy(buf, stream->out + stream->out_sent, n);
	stream->out_sent += n;
	if (stream->out_sent == stream->out_len)
	{
		stream->out_sent = stream->out_len = 0;
		if (stream->whole)
			*flags |= NGHTTP2_DATA_FLAG_EOF;
		else if (n == 0)
			return NGHTTP2_ERR_DEFERRED;
	}
	return (ssize_t) n;
}

/* ------------------------------------------------------------------------
 * Calls
 * ------------------------------------------------------------------------
 */

/* Put a message behind what is to be sent. */
static bool
add_out(Stream *stream, const uint8_t *bytes, size_t len)
{
	size_t		room = stream->out_len + ZKL_ETCD_FRAME_HEAD + len;
	uint8_t    *out = realloc(stream->out, room);

	if (out == NULL)
		return false;
	stream->out = out;
	zkl_etcd_frame_head(out + stream->out_len, len);
	if (len > 0)
		memcpy(out + stream->out_len + ZKL_ETCD_FRAME_HEAD, bytes, len);
	stream->out_len = room;
	return true;
}

static nghttp2_nv
header(const char *name, const char *value)
{
	nghttp2_nv	nv = {
		.name = (uint8_t *) name, .namelen = strlen(name),
		.value = (uint8_t *) value, .valuelen = strlen(value), .flags = NGHTTP2_NV_FLAG_NONE
	};

	return nv;
}

/* Hand a stream over to nghttp2; it has its first message, if there is one. */
static bool
submit(ZklEtcdChannel *channel, const char *method, Stream *stream)
{
	nghttp2_data_provider provider = {.read_callback = read_out};
	nghttp2_nv	headers[] = {
		header(":method", "POST"),
		header(":scheme", channel->tls != NULL ? "https" : "http"),
		header(":path", method),
		header(":authority", channel->authority),
		header("te", "trailers"),
		header("content-type", "application/grpc"),
		header("user-agent", "zklock/1.0"),
		header("hasleader", "true"),
		header("token", channel->token != NULL ? channel->token : "")
	};
	size_t		n = 7;

	/* what is not for this one is not sent */
	if (stream->needs_leader)
		n++;
	if (channel->token != NULL)
		headers[n++] = headers[8];
	stream->id = nghttp2_submit_request(channel->session, NULL, headers, n, &provider, NULL);
	return stream->id > 0;
}

static Stream *
new_stream(ZklEtcdChannel *channel, void *cookie, bool is_call)
{
	Stream	   *stream = calloc(1, sizeof(*stream));

	if (stream == NULL)
		return NULL;
	stream->cookie = cookie;
	stream->is_call = stream->whole = is_call;
	stream->code = ZKL_ETCD_CODE_NONE;
	stream->next = channel->streams;
	channel->streams = stream;
	return stream;
}

bool
zkl_etcd_channel_call(ZklEtcdChannel *channel, const char *method, const uint8_t *bytes,
					  size_t len, void *cookie)
{
	Stream	   *stream;

	if (channel->state != ZKL_ETCD_CHANNEL_READY || len > ZKL_ETCD_FRAME_MAX)
		return false;
	stream = new_stream(channel, cookie, true);
	if (stream == NULL)
		return false;
	if (add_out(stream, bytes, len) && submit(channel, method, stream))
		return true;
	free_stream(channel, stream);
	return false;
}

static bool
open_stream(ZklEtcdChannel *channel, const char *method, void *cookie, bool needs_leader)
{
	Stream	   *stream;

	if (channel->state != ZKL_ETCD_CHANNEL_READY || channel->stream != NULL)
		return false;
	stream = new_stream(channel, cookie, false);
	if (stream == NULL)
		return false;
	stream->needs_leader = needs_leader;
	if (!submit(channel, method, stream))
	{
		free_stream(channel, stream);
		return false;
	}
	channel->stream = stream;
	return true;
}

bool
zkl_etcd_channel_stream(ZklEtcdChannel *channel, const char *method, void *cookie)
{
	return open_stream(channel, method, cookie, true);
}

bool
zkl_etcd_channel_local_stream(ZklEtcdChannel *channel, const char *method)
{
	return open_stream(channel, method, NULL, false);
}

void
zkl_etcd_channel_stream_cancel(ZklEtcdChannel *channel)
{
	if (channel->stream != NULL)
		(void) nghttp2_submit_rst_stream(channel->session, NGHTTP2_FLAG_NONE, channel->stream->id,
										 NGHTTP2_CANCEL);
}

bool
zkl_etcd_channel_stream_send(ZklEtcdChannel *channel, const uint8_t *bytes, size_t len)
{
	if (channel->stream == NULL || channel->state == ZKL_ETCD_CHANNEL_BROKEN ||
		!add_out(channel->stream, bytes, len))
		return false;
	(void) nghttp2_session_resume_data(channel->session, channel->stream->id);
	return true;
}

bool
zkl_etcd_channel_set_token(ZklEtcdChannel *channel, const char *token)
{
	free(channel->token);
	channel->token = token != NULL ? strdup(token) : NULL;
	return token == NULL || channel->token != NULL;
}

/* ------------------------------------------------------------------------
 * The connection
 * ------------------------------------------------------------------------
 */

static void
wait_for(ZklEtcdChannel *channel, uint32_t events)
{
	struct epoll_event event = {.events = events};

	if (channel->waits_for == events)
		return;
	if (epoll_ctl(channel->epoll, channel->waits_for == 0 ? EPOLL_CTL_ADD : EPOLL_CTL_MOD,
				  channel->fd, &event) == 0)
		channel->waits_for = events;
}

/* "10.0.0.1:2379" or "[::1]:2379". */
static bool
parse_address(const char *address, struct sockaddr_storage *sock, socklen_t *len)
{
	char		host[NAME_SIZE];
	const char *colon = strrchr(address, ':');
	struct addrinfo hints = {.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV, .ai_socktype = SOCK_STREAM};
	struct addrinfo *info;
	size_t		n;

	if (colon == NULL || (size_t) (colon - address) >= sizeof(host))
		return false;
	n = (size_t) (colon - address);
	if (n >= 2 && address[0] == '[' && address[n - 1] == ']')
		snprintf(host, sizeof(host), "%.*s", (int) n - 2, address + 1);
	else
		snprintf(host, sizeof(host), "%.*s", (int) n, address);
	if (getaddrinfo(host, colon + 1, &hints, &info) != 0)
		return false;
	*len = info->ai_addrlen;
	memcpy(sock, info->ai_addr, info->ai_addrlen);
	freeaddrinfo(info);
	return true;
}

/*
 * A peer that went away without a word is noticed within half a minute, also by a connection
 * that is silent by nature, as one for watches is.
 */
static void
watch_for_silence(int fd)
{
	int			on = 1;
	int			idle = 15;		/* s without a word, then a probe */
	int			between = 5;	/* s between probes */
	int			probes = 3;
	unsigned int unacknowledged = 15000;	/* ms */

	(void) setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
	(void) setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof(idle));
	(void) setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &between, sizeof(between));
	(void) setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof(probes));
	(void) setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &unacknowledged, sizeof(unacknowledged));
}

ZklEtcdChannel *
zkl_etcd_channel_open(int epoll, const char *address, const char *name,
					  const ZklTlsFiles *files, void (*fail) (const char *message),
					  char *error, size_t size)
{
	ZklEtcdChannel *channel = calloc(1, sizeof(*channel));
	struct sockaddr_storage sock;
	socklen_t	len;
	int			on = 1;

	snprintf(error, size, "out of memory");
	if (channel == NULL)
		return NULL;
	channel->epoll = epoll;
	channel->fd = -1;
	channel->fail = fail;
	snprintf(channel->authority, sizeof(channel->authority),
			 strchr(name, ':') != NULL ? "[%s]%s" : "%s%s", name,
			 strrchr(address, ':') != NULL ? strrchr(address, ':') : "");
	if (!parse_address(address, &sock, &len))
		snprintf(error, size, "\"%s\" is not a valid address", address);
	else if ((channel->fd = socket(sock.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0)) < 0)
		snprintf(error, size, "%s", strerror(errno));
	else if (connect(channel->fd, (struct sockaddr *) &sock, len) != 0 && errno != EINPROGRESS)
		snprintf(error, size, "%s", strerror(errno));
	else if (files == NULL ||
			 (channel->tls = zkl_tls_new(channel->fd, ZKL_COORDINATOR_ETCD, name, files, error, size)) != NULL)
	{
		(void) setsockopt(channel->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
		watch_for_silence(channel->fd);
		wait_for(channel, EPOLLIN | EPOLLOUT);
		if (begin_http(channel))
			return channel;
	}
	zkl_etcd_channel_free(channel);
	return NULL;
}

void
zkl_etcd_channel_free(ZklEtcdChannel *channel)
{
	if (channel == NULL)
		return;
	while (channel->streams != NULL)
		free_stream(channel, channel->streams);
	forget_taken(channel);
	while (channel->heard != NULL)
	{
		Heard	   *heard = channel->heard;

		channel->heard = heard->next;
		free(heard->bytes);
		free(heard);
	}
	nghttp2_session_del(channel->session);
	zkl_tls_free(channel->tls);
	/* which takes it out of the epoll descriptor */
	if (channel->fd >= 0)
		close(channel->fd);
	free(channel->token);
	free(channel);
}

ZklEtcdChannelState
zkl_etcd_channel_state(const ZklEtcdChannel *channel)
{
	return channel->state;
}

/* The session of HTTP/2, with our settings waiting to be sent. */
static bool
begin_http(ZklEtcdChannel *channel)
{
	static const nghttp2_settings_entry settings[] = {
		{NGHTTP2_SETTINGS_ENABLE_PUSH, 0},
		{NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, WINDOW}
	};
	nghttp2_session_callbacks *callbacks;
	int			rc;

	if (nghttp2_session_callbacks_new(&callbacks) != 0)
		return false;
	nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
	nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
	nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_stream_close);
	nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, on_frame_send);
	nghttp2_session_callbacks_set_on_frame_not_send_callback(callbacks, on_frame_not_send);
	nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame_recv);
	rc = nghttp2_session_client_new(&channel->session, callbacks, channel);
	nghttp2_session_callbacks_del(callbacks);
	return rc == 0 &&
		nghttp2_submit_settings(channel->session, NGHTTP2_FLAG_NONE, settings, 2) == 0 &&
		nghttp2_session_set_local_window_size(channel->session, NGHTTP2_FLAG_NONE, 0, WINDOW) == 0;
}

/* The end: whatever is under way is answered. */
void
zkl_etcd_channel_break(ZklEtcdChannel *channel, const char *why)
{
	const char *stranger;
	Heard	   *heard;

	if (channel->state == ZKL_ETCD_CHANNEL_BROKEN)
		return;
	if (channel->state == ZKL_ETCD_CHANNEL_CONNECTING &&
		(stranger = zkl_etcd_stranger(channel->first, channel->nfirst)) != NULL)
		snprintf(channel->error, sizeof(channel->error), "%s answers there", stranger);
	else
		snprintf(channel->error, sizeof(channel->error), "%s", why);
	channel->state = ZKL_ETCD_CHANNEL_BROKEN;
	while (channel->streams != NULL)
		end_stream(channel, channel->streams,
				   channel->streams->sent ? ZKL_ETCD_UNKNOWN : ZKL_ETCD_NOT_EXECUTED, channel->error);
	heard = hear(channel, ZKL_ETCD_HEARD_BROKEN);
	memcpy(heard->what.text, channel->error, sizeof(heard->what.text));
	close(channel->fd);
	channel->fd = -1;
}

/*
 * The peer has closed or reset the connection. etcd with TLS does so, without an alert, when it
 * receives plain HTTP/2.
 */
static void
break_by_peer(ZklEtcdChannel *channel, const char *why)
{
	if (channel->tls == NULL && channel->nfirst == 0)
		why = "the server closed the connection without sending any data; " ZKL_SCHEME_HINT;
	zkl_etcd_channel_break(channel, why);
}

/* The socket, and TLS: are they through? */
static bool
is_open(ZklEtcdChannel *channel)
{
	int			error = 0;
	socklen_t	len = sizeof(error);

	if (!channel->connected)
	{
		struct sockaddr_storage peer;
		socklen_t	peer_len = sizeof(peer);

		(void) getsockopt(channel->fd, SOL_SOCKET, SO_ERROR, &error, &len);
		if (error != 0)
		{
			zkl_etcd_channel_break(channel, strerror(error));
			return false;
		}
		if (getpeername(channel->fd, (struct sockaddr *) &peer, &peer_len) != 0)
			return false;		/* under way */
		channel->connected = true;
	}
	if (channel->tls == NULL || channel->secured)
		return true;
	channel->wants_write = false;
	switch (zkl_tls_handshake(channel->tls))
	{
		case ZKL_TLS_OK:
			channel->secured = true;
			return true;
		case ZKL_TLS_WAIT_READ:
			break;
		case ZKL_TLS_WAIT_WRITE:
			channel->wants_write = true;
			break;
		case ZKL_TLS_CLOSED:
			zkl_etcd_channel_break(channel, "the server closed the connection");
			break;
		case ZKL_TLS_BROKEN:
			zkl_etcd_channel_break(channel, zkl_tls_error(channel->tls));
			break;
	}
	return false;
}

/* Bytes, or why there are none. */
static ZklTlsResult
read_some(ZklEtcdChannel *channel, uint8_t *bytes, size_t size, size_t *done, const char **why)
{
	ZklTlsResult result;
	ssize_t		n;

	if (channel->tls != NULL)
	{
		result = zkl_tls_read(channel->tls, bytes, size, done);
		*why = zkl_tls_error(channel->tls);
		return result;
	}
	n = recv(channel->fd, bytes, size, 0);
	if (n > 0)
	{
		*done = (size_t) n;
		return ZKL_TLS_OK;
	}
	if (n == 0)
		return ZKL_TLS_CLOSED;
	if (errno == EAGAIN || errno == EINTR)
		return ZKL_TLS_WAIT_READ;
	*why = strerror(errno);
	return ZKL_TLS_BROKEN;
}

static ZklTlsResult
write_some(ZklEtcdChannel *channel, size_t *done, const char **why)
{
	ZklTlsResult result;
	ssize_t		n;

	if (channel->tls != NULL)
	{
		result = zkl_tls_write(channel->tls, channel->out, channel->out_len, done);
		*why = zkl_tls_error(channel->tls);
		return result;
	}
	n = send(channel->fd, channel->out, channel->out_len, MSG_NOSIGNAL);
	if (n >= 0)
	{
		*done = (size_t) n;
		return ZKL_TLS_OK;
	}
	if (errno == EAGAIN || errno == EINTR)
		return ZKL_TLS_WAIT_WRITE;
	*why = strerror(errno);
	return ZKL_TLS_BROKEN;
}

/* Give nghttp2 what came. Returns whether the connection goes on. */
static bool
take_in(ZklEtcdChannel *channel, const uint8_t *bytes, size_t len)
{
	ssize_t		taken;

	for (size_t i = 0; i < len && channel->nfirst < sizeof(channel->first); i++)
		channel->first[channel->nfirst++] = bytes[i];
	taken = nghttp2_session_mem_recv(channel->session, bytes, len);
	if (taken == (ssize_t) len && (nghttp2_session_want_read(channel->session) ||
								   nghttp2_session_want_write(channel->session)))
		return true;
	zkl_etcd_channel_break(channel, taken < 0 ? nghttp2_strerror((int) taken) :
						   channel->state == ZKL_ETCD_CHANNEL_CONNECTING ? "no etcd answers there" :
						   "the server closed the connection");
	return false;
}

void
zkl_etcd_channel_receive(ZklEtcdChannel *channel)
{
	static uint8_t bytes[READ_SIZE];
	size_t		done = 0;
	const char *why = "";

	if (channel->state == ZKL_ETCD_CHANNEL_BROKEN || !is_open(channel))
	{
		zkl_etcd_channel_flush(channel);
		return;
	}
	channel->read_wants_write = false;
	for (int i = 0; i < READS_AT_ONCE; i++)
	{
		switch (read_some(channel, bytes, sizeof(bytes), &done, &why))
		{
			case ZKL_TLS_OK:
				if (!take_in(channel, bytes, done))
					return;
				/* a socket that gives less than there is room for is empty */
				if (channel->tls == NULL && done < sizeof(bytes))
				{
					zkl_etcd_channel_flush(channel);
					return;
				}
				break;
			case ZKL_TLS_WAIT_READ:
				zkl_etcd_channel_flush(channel);
				return;
			case ZKL_TLS_WAIT_WRITE:
				channel->read_wants_write = true;
				zkl_etcd_channel_flush(channel);
				return;
			case ZKL_TLS_CLOSED:
				break_by_peer(channel, channel->state == ZKL_ETCD_CHANNEL_CONNECTING ?
							  "the server closed the connection without sending any data" :
							  "the server closed the connection");
				return;
			case ZKL_TLS_BROKEN:
				break_by_peer(channel, why);
				return;
		}
	}
	zkl_etcd_channel_flush(channel);
}

/*
 * nghttp2 hands over one frame at a time, of which a call has two at least: they go to the
 * socket together. Returns 0, or nghttp2's error.
 */
static int
gather_frames(ZklEtcdChannel *channel)
{
	const uint8_t *frame;
	ssize_t		n;

	channel->out = channel->frames;
	while (channel->out_len < WRITE_SIZE)
	{
		n = nghttp2_session_mem_send(channel->session, &frame);
		if (n <= 0)
			return (int) n;
		assert(n <= WRITE_SIZE);
		memcpy(channel->frames + channel->out_len, frame, (size_t) n);
		channel->out_len += (size_t) n;
	}
	return 0;
}

void
zkl_etcd_channel_flush(ZklEtcdChannel *channel)
{
	const char *why = "";

	if (channel->state == ZKL_ETCD_CHANNEL_BROKEN)
		return;
	if (!channel->connected || (channel->tls != NULL && !channel->secured))
	{
		wait_for(channel, EPOLLIN | (!channel->connected || channel->wants_write ? EPOLLOUT : 0));
		return;
	}
	channel->wants_write = false;
	for (;;)
	{
		size_t		done = 0;
		ZklTlsResult result;

		if (channel->out_len == 0)
		{
			int			error = gather_frames(channel);

			if (error != 0)
			{
				zkl_etcd_channel_break(channel, nghttp2_strerror(error));
				return;
			}
			if (channel->out_len == 0)
				break;
		}
		result = write_some(channel, &done, &why);
		if (result == ZKL_TLS_OK)
		{
			channel->out += done;
			channel->out_len -= done;
			continue;
		}
		if (result == ZKL_TLS_CLOSED || result == ZKL_TLS_BROKEN)
		{
			break_by_peer(channel, result == ZKL_TLS_BROKEN ? why : "the server closed the connection");
			return;
		}

		/*
		 * a read of TLS's own may be what it waits for: then there is an
		 * event anyway
		 */
		channel->wants_write = result == ZKL_TLS_WAIT_WRITE;
		break;
	}

	/*
	 * a read that has to write first is of no use before that, however much
	 * there is to read
	 */
	wait_for(channel, (channel->read_wants_write ? EPOLLOUT : EPOLLIN) |
			 (channel->wants_write ? EPOLLOUT : 0));
}
