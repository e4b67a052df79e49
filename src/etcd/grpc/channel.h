/*-------------------------------------------------------------------------
 *
 * channel.h
 *	  One connection to one member of an etcd cluster: calls and streams of gRPC.
 *
 * HTTP/2 is nghttp2's affair, TLS OpenSSL's (tls.h). Nothing here blocks, and there is no
 * thread: the caller waits for an epoll descriptor, which the channel puts its socket
 * into, and then calls
 *
 *		zkl_etcd_channel_receive(channel);
 *		while (zkl_etcd_channel_next(channel, &heard))
 *			... act on it; the channel may not be freed while "heard" is in use ...
 *		... calls ...
 *		zkl_etcd_channel_flush(channel);
 *
 * Each call is answered by exactly one ANSWER, whatever happens: by the server, by a break,
 * or because it was never sent. Each stream has any number of MESSAGE and then one END. A
 * channel that is BROKEN, or closed by its owner, stays so.
 *
 * The process must ignore SIGPIPE where TLS is used.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_CHANNEL_H
#define ZKL_ETCD_CHANNEL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "etcd/grpc/outcome.h"
#include "tls/tls.h"

typedef struct ZklEtcdChannel ZklEtcdChannel;

/* What is said of an outcome, or of a break. */
#define ZKL_ETCD_TEXT_SIZE	192

typedef enum ZklEtcdChannelState
{
	ZKL_ETCD_CHANNEL_CONNECTING,
	ZKL_ETCD_CHANNEL_READY,		/* calls are taken */
	ZKL_ETCD_CHANNEL_DRAINING,	/* the server wants to go: what is under way
								 * may end, nothing more is taken */
	ZKL_ETCD_CHANNEL_BROKEN
} ZklEtcdChannelState;

typedef enum ZklEtcdHeardKind
{
	ZKL_ETCD_HEARD_READY,
	ZKL_ETCD_HEARD_ANSWER,		/* "cookie", "outcome", "code", "text", DONE:
								 * "bytes" */
	ZKL_ETCD_HEARD_MESSAGE,		/* of a stream: "cookie", "bytes" */
	ZKL_ETCD_HEARD_END,			/* of a stream: "cookie", "code", "text" */
	ZKL_ETCD_HEARD_DRAINING,
	ZKL_ETCD_HEARD_BROKEN		/* "text": why. All else was told before */
} ZklEtcdHeardKind;

typedef struct ZklEtcdHeard
{
	ZklEtcdHeardKind kind;
	void	   *cookie;
	ZklEtcdOutcome outcome;
	int			code;			/* gRPC's status, or ZKL_ETCD_CODE_NONE */
	const uint8_t *bytes;		/* valid until the next one is asked for */
	size_t		len;
	char		text[ZKL_ETCD_TEXT_SIZE];
} ZklEtcdHeard;

/*
 * Begin to connect. "address" is numeric: "10.0.0.1:2379", "[::1]:2379"; "name" is what
 * zklock.hosts says, for TLS to verify ("files" NULL: no TLS). Returns NULL, with what is
 * wrong in "error", when that cannot even begin. "fail" is called without memory, and does
 * not return.
 */
extern ZklEtcdChannel *zkl_etcd_channel_open(int epoll, const char *address, const char *name,
											 const ZklTlsFiles *files,
											 void (*fail) (const char *message),
											 char *error, size_t size);

/* From now on it is BROKEN; what was under way is answered. */
extern void zkl_etcd_channel_break(ZklEtcdChannel *channel, const char *why);

/* Closed, and forgotten with all that was under way. */
extern void zkl_etcd_channel_free(ZklEtcdChannel *channel);

extern ZklEtcdChannelState zkl_etcd_channel_state(const ZklEtcdChannel *channel);

/* Sent with each call from now on; NULL = none. Copied. */
extern bool zkl_etcd_channel_set_token(ZklEtcdChannel *channel, const char *token);

/* One message there, one back. The bytes are copied. False: not taken, and nothing comes. */
extern bool zkl_etcd_channel_call(ZklEtcdChannel *channel, const char *method,
								  const uint8_t *bytes, size_t len, void *cookie);

/*
 * A stream, which the server ends when it has no leader. Then messages on it; false when it
 * is over. There is one at a time.
 */
extern bool zkl_etcd_channel_stream(ZklEtcdChannel *channel, const char *method, void *cookie);
extern bool zkl_etcd_channel_stream_send(ZklEtcdChannel *channel, const uint8_t *bytes, size_t len);

/* The same, but the member serves it without a leader, too. */
extern bool zkl_etcd_channel_local_stream(ZklEtcdChannel *channel, const char *method);

/* End the stream, if there is one. Its END follows. */
extern void zkl_etcd_channel_stream_cancel(ZklEtcdChannel *channel);

/* Take in what has come; hand over what is to be sent. */
extern void zkl_etcd_channel_receive(ZklEtcdChannel *channel);
extern void zkl_etcd_channel_flush(ZklEtcdChannel *channel);

/* The oldest of what was heard; false when there is nothing. */
extern bool zkl_etcd_channel_next(ZklEtcdChannel *channel, ZklEtcdHeard *heard);

#endif							/* ZKL_ETCD_CHANNEL_H */
