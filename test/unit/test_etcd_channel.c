/*-------------------------------------------------------------------------
 *
 * test_etcd_channel.c
 *	  gRPC's frames, what an outcome is, and a connection to servers that misbehave.
 *
 * The server is in this process: nghttp2's server half for what is HTTP/2, OpenSSL's for
 * TLS, bytes for what is neither. Each call must be answered once, with the outcome that is
 * known.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <nghttp2/nghttp2.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "check.h"
#include "etcd/grpc/build.h"
#include "etcd/grpc/channel.h"
#include "etcd/grpc/frame.h"
#include "scarce_memory.h"

#define ROUNDS		2000		/* of both sides' turns, until something comes */

/* ------------------------------------------------------------------------
 * Frames and outcomes
 * ------------------------------------------------------------------------
 */

static void
test_frames(void)
{
	static const uint8_t two[] = {0, 0, 0, 0, 3, 'a', 'b', 'c', 0, 0, 0, 0, 0};
	static const uint8_t compressed[] = {1, 0, 0, 0, 0};
	static const uint8_t huge[] = {0, 0xff, 0xff, 0xff, 0xff};
	uint8_t		head[ZKL_ETCD_FRAME_HEAD];

	for (size_t cut = 0; cut <= sizeof(two); cut++)
	{
		ZklEtcdFrame frame = {.nhead = 0};
		const uint8_t *at = two;
		size_t		left[2] = {cut, sizeof(two) - cut};
		int			whole = 0;

		for (int part = 0; part < 2; part++)
			while (left[part] > 0)
				if (zkl_etcd_frame_take(&frame, &at, &left[part]) == ZKL_ETCD_FRAME_WHOLE)
				{
					size_t		len = frame.len;
					uint8_t    *message = zkl_etcd_frame_detach(&frame);

					CHECK(len == (whole == 0 ? 3 : 0) && memcmp(message, "abc", len) == 0,
						  "cut at %d: message %d", (int) cut, whole);
					free(message);
					whole++;
				}
		CHECK(whole == 2, "cut at %d: both came", (int) cut);
	}
	for (int i = 0; i < 2; i++)
	{
		ZklEtcdFrame frame = {.nhead = 0};
		const uint8_t *at = i == 0 ? compressed : huge;
		size_t		left = ZKL_ETCD_FRAME_HEAD;

		CHECK(zkl_etcd_frame_take(&frame, &at, &left) == ZKL_ETCD_FRAME_BAD && frame.message == NULL,
			  "%s: refused, and no memory taken", i == 0 ? "compressed" : "4 GB");
		zkl_etcd_frame_free(&frame);
	}
	zkl_etcd_frame_head(head, 0x010203);
	CHECK(memcmp(head, "\0\0\1\2\3", sizeof(head)) == 0, "a head");
}

/* A large message arrives in many small parts. Its buffer must not grow for each of them. */
static void
test_frame_growth(void)
{
	static const uint8_t part[1024];
	const size_t nparts = 2000;
	uint8_t		head[ZKL_ETCD_FRAME_HEAD];
	ZklEtcdFrame frame = {.nhead = 0};
	const uint8_t *at = head;
	size_t		left = sizeof(head);
	ZklEtcdFrameResult result;
	int			enlargements = 0;

	zkl_etcd_frame_head(head, nparts * sizeof(part));
	result = zkl_etcd_frame_take(&frame, &at, &left);
	for (size_t i = 0; i < nparts && result == ZKL_ETCD_FRAME_MORE; i++)
	{
		size_t		room = frame.room;

		at = part;
		left = sizeof(part);
		result = zkl_etcd_frame_take(&frame, &at, &left);
		enlargements += frame.room != room;
	}
	CHECK(result == ZKL_ETCD_FRAME_WHOLE && frame.room == frame.len, "the buffer ends at the size of the message");
	CHECK(enlargements <= 12, "it was enlarged %d times", enlargements);
	zkl_etcd_frame_free(&frame);
}

static void
test_outcomes(void)
{
	static const struct
	{
		int			code;
		const char *text;
		ZklEtcdOutcome outcome;
		bool		final;
	}			cases[] = {
		{0, "", ZKL_ETCD_DONE, false},
		{3, "etcdserver: too many operations in txn request", ZKL_ETCD_NOT_EXECUTED, true},
		{3, "etcdserver: user name is empty", ZKL_ETCD_NOT_EXECUTED, false},
		{5, "etcdserver: requested lease not found", ZKL_ETCD_LEASE_GONE, true},
		{7, "etcdserver: permission denied", ZKL_ETCD_NOT_EXECUTED, true},
		{8, "etcdserver: mvcc: database space exceeded", ZKL_ETCD_NOSPACE, true},
		{8, "etcdserver: too many requests", ZKL_ETCD_NOT_EXECUTED, false},
		{9, "etcdserver: rpc not supported for learner", ZKL_ETCD_NOT_EXECUTED, false},
		{9, "etcdserver: not capable", ZKL_ETCD_NOT_EXECUTED, false},
		{14, "etcdserver: rpc not supported for learner", ZKL_ETCD_UNKNOWN, false},
		{14, "etcdserver: request timed out", ZKL_ETCD_UNKNOWN, true},
		{16, "etcdserver: invalid auth token", ZKL_ETCD_NOT_EXECUTED, false},
		{8, "grpc: trying to send message larger than max", ZKL_ETCD_UNKNOWN, true},
		{2, "?", ZKL_ETCD_UNKNOWN, true},
		{13, "?", ZKL_ETCD_UNKNOWN, true},
	};
	char		text[] = "a%20b%2";
	char		foreign[] = "a%C3%28\xff";

	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		CHECK(zkl_etcd_outcome_of_status(cases[i].code, cases[i].text, cases[i].code == 0) == cases[i].outcome,
			  "%d, %s: outcome", cases[i].code, cases[i].text);
		CHECK(zkl_etcd_is_final(cases[i].code, cases[i].text) == cases[i].final,
			  "%d, %s: final", cases[i].code, cases[i].text);
	}
	CHECK(zkl_etcd_outcome_of_status(0, "", 0) == ZKL_ETCD_UNKNOWN, "a_status_of_0_without_a_message_is_an_answer: it is not");
	CHECK(zkl_etcd_outcome_of_status(0, "", 2) == ZKL_ETCD_UNKNOWN, "nor with two");
	CHECK(zkl_etcd_outcome_of_status(9, "", 1) == ZKL_ETCD_UNKNOWN, "an_error_behind_a_message_was_not_executed: nobody knows");
	CHECK(zkl_etcd_outcome_of_reset(ZKL_ETCD_REFUSED_STREAM) == ZKL_ETCD_NOT_EXECUTED, "a refused stream was not executed");
	CHECK(zkl_etcd_outcome_of_reset(2) == ZKL_ETCD_UNKNOWN, "any other reset is unknown");
	zkl_etcd_percent_decode(text);
	CHECK_STR(text, "a b%2", "percent signs");
	zkl_etcd_percent_decode(foreign);
	CHECK_STR(foreign, "a?(?", "bytes_that_are_no_text_are_shown: they are not");
}

/* ------------------------------------------------------------------------
 * Messages
 * ------------------------------------------------------------------------
 */

static void
fail(const char *message)
{
	fprintf(stderr, "%s\n", message);
	abort();
}

/* A transaction's answer inside another one's, so many times; returns its length. */
static size_t
nest(uint8_t *bytes, size_t size, int levels)
{
	size_t		at = size;

	for (int i = 0; i < levels; i++)
		for (int field = 4; field >= 3; field--)
		{
			size_t		len = size - at;
			uint8_t		head[8];
			size_t		n = 0;

			head[n++] = (uint8_t) (field << 3 | 2);
			do
				head[n++] = (uint8_t) ((len & 0x7f) | (len > 0x7f ? 0x80 : 0));
			while ((len >>= 7) > 0);
			at -= n;
			memcpy(bytes + at, head, n);
		}
	/* and its header comes first */
	at -= 2;
	bytes[at] = 1 << 3 | 2;
	bytes[at + 1] = 0;
	memmove(bytes, bytes + at, size - at);
	return size - at;
}

static void
test_nesting(void)
{
	static uint8_t bytes[1024 * 1024];
	EtcdArena	arena;

	etcd_arena_init(&arena, fail);
	CHECK(etcd_txn_unpack(&arena, bytes, nest(bytes, sizeof(bytes), 1)) != NULL, "a transaction in a transaction");
	CHECK(etcd_txn_unpack(&arena, bytes, nest(bytes, sizeof(bytes), 100000)) == NULL, "an_answer_nested_without_end_crashes_the_worker: it is none");
	CHECK(etcd_txn_unpack(&arena, bytes, 1) == NULL, "half a key");
	etcd_arena_reset(&arena);
	free(arena.chunks);
}

/* A newer etcd may add fields of any type. Each case follows an empty header. */
static void
test_unknown_fields(void)
{
	static const struct
	{
		const char *what;
		const char *bytes;
		bool		valid;
	}			cases[] = {
		{"a field of 64 bits", "\x79" "12345678", true},
		{"a field of 32 bits", "\x7d" "1234", true},
		{"half a field of 64 bits", "\x79" "1234", false},
		{"half a tag", "\xf8", false},
		{"half a number", "\x78\x80", false},
		{"a group", "\x7b", false},
	};
	uint8_t		bytes[16] = {1 << 3 | 2, 0};
	EtcdArena	arena;

	etcd_arena_init(&arena, fail);
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		size_t		len = strlen(cases[i].bytes);

		memcpy(bytes + 2, cases[i].bytes, len);
		CHECK((etcd_txn_unpack(&arena, bytes, 2 + len) != NULL) == cases[i].valid, "a response with %s is %s",
			  cases[i].what, cases[i].valid ? "read" : "refused");
	}
	etcd_arena_reset(&arena);
	free(arena.chunks);
}

/* ------------------------------------------------------------------------
 * Sockets that are full
 * ------------------------------------------------------------------------
 */

static int	narrow = -1;		/* a descriptor ... */
static int	narrow_room;		/* ... that takes so many bytes */

static int	refused_writes;

/* Reduce "*len" to what the descriptor takes. Returns false, with errno, if it is full. */
static bool
has_room(int fd, size_t *len)
{
	if (fd != narrow)
		return true;
	if (narrow_room == 0)
	{
		refused_writes++;
		errno = EAGAIN;
		return false;
	}
	*len = *len < (size_t) narrow_room ? *len : (size_t) narrow_room;
	narrow_room -= (int) *len;
	return true;
}

/* OpenSSL writes by this one. What is printed does not come by here. */
ssize_t
write(int fd, const void *bytes, size_t len)
{
	return has_room(fd, &len) ? syscall(SYS_write, fd, bytes, len) : -1;
}

ssize_t
send(int fd, const void *bytes, size_t len, int flags)
{
	return has_room(fd, &len) ? sendto(fd, bytes, len, flags, NULL, 0) : -1;
}

/* ------------------------------------------------------------------------
 * Connections that do not come about
 * ------------------------------------------------------------------------
 */

static int	connect_error;		/* the next connect() only sets this errno */
static struct sockaddr_storage dialed;

int
connect(int fd, const struct sockaddr *to, socklen_t len)
{
	memcpy(&dialed, to, len);
	if (connect_error == 0)
		return (int) syscall(SYS_connect, fd, to, len);
	errno = connect_error;
	connect_error = 0;
	return -1;
}

/* ------------------------------------------------------------------------
 * The server
 * ------------------------------------------------------------------------
 */

typedef struct Body
{
	const uint8_t *bytes;
	size_t		len;
	const char *status;			/* of gRPC; NULL = none */
} Body;

static int	listener;
static int	server = -1;
static SSL_CTX *context;		/* NULL = no TLS */
static SSL *secure;
static int	key_updates;		/* that the client has sent */
static nghttp2_session *http;
static const uint8_t *left;		/* that the socket has not taken */
static ssize_t nleft;
static char paths[16][32];		/* by stream */
static Body bodies[16];
static bool close_after;
static char address[64];

static nghttp2_nv
header(const char *name, const char *value)
{
	nghttp2_nv	nv = {(uint8_t *) name, (uint8_t *) value, strlen(name), strlen(value), NGHTTP2_NV_FLAG_NONE};

	return nv;
}

static ssize_t
body_read(nghttp2_session *session, int32_t id, uint8_t *buf, size_t size, uint32_t *flags,
		  nghttp2_data_source *source, void *arg)
{
	Body	   *body = source->ptr;
	size_t		n = body->len < size ? body->len : size;

	(void) arg;
	memcpy(buf, body->bytes, n);
	body->bytes += n;
	body->len -= n;
	if (body->len > 0)
		return (ssize_t) n;
	*flags |= NGHTTP2_DATA_FLAG_EOF;
	if (body->status != NULL)
	{
		nghttp2_nv	trailer = header("grpc-status", body->status);

		*flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
		nghttp2_submit_trailer(session, id, &trailer, 1);
	}
	return (ssize_t) n;
}

static void
respond(int32_t id, const char *status, const char *type, const void *bytes, size_t len,
		const char *grpc_status)
{
	nghttp2_nv	headers[] = {header(":status", status), header("content-type", type)};
	nghttp2_data_provider provider = {.source.ptr = &bodies[id], .read_callback = body_read};

	bodies[id].bytes = bytes;
	bodies[id].len = len;
	bodies[id].status = grpc_status;
	nghttp2_submit_response(http, id, headers, 2, &provider);
}

/* A request is whole: its path says what becomes of it. */
static void
serve(int32_t id)
{
	static const uint8_t one[] = {0, 0, 0, 0, 2, 'o', 'k'};
	static const uint8_t two[] = {0, 0, 0, 0, 0, 0, 0, 0, 0, 0};
	static const uint8_t more[] = {0, 0, 0, 0, 2, 'o', 'k', 0, 0, 0};
	static const uint8_t compressed[] = {1, 0, 0, 0, 1, 'x'};
	static const uint8_t huge[] = {0, 0xff, 0xff, 0xff, 0xff};
	const char *path = paths[id];
	const char *grpc = "application/grpc";

	if (strcmp(path, "/ok") == 0)
		respond(id, "200", grpc, one, sizeof(one), "0");
	else if (strcmp(path, "/two") == 0)
		respond(id, "200", grpc, two, sizeof(two), "0");
	else if (strcmp(path, "/more") == 0)
		respond(id, "200", grpc, more, sizeof(more), "0");
	else if (strcmp(path, "/late") == 0)
		respond(id, "200", grpc, one, sizeof(one), "9");
	else if (strcmp(path, "/compressed") == 0)
		respond(id, "200", grpc, compressed, sizeof(compressed), "0");
	else if (strcmp(path, "/huge") == 0)
		respond(id, "200", grpc, huge, sizeof(huge), "0");
	else if (strcmp(path, "/nostatus") == 0)
		respond(id, "200", grpc, one, sizeof(one), NULL);
	else if (strcmp(path, "/wordy") == 0)
		respond(id, "200", grpc, one, sizeof(one), "OK");
	else if (strcmp(path, "/long") == 0)
		respond(id, "200", grpc, one, sizeof(one), "4294967296");
	else if (strcmp(path, "/503") == 0)
		respond(id, "503", "text/html", "no", 2, NULL);
	else if (strcmp(path, "/html") == 0)
		respond(id, "200", "text/html", one, sizeof(one), NULL);
	else if (strcmp(path, "/refused") == 0)
		nghttp2_submit_rst_stream(http, NGHTTP2_FLAG_NONE, id, NGHTTP2_REFUSED_STREAM);
	else if (strcmp(path, "/internal") == 0)
		nghttp2_submit_rst_stream(http, NGHTTP2_FLAG_NONE, id, NGHTTP2_INTERNAL_ERROR);
	else if (strcmp(path, "/cut") == 0)
		close_after = true;
	else if (strcmp(path, "/goaway") == 0)
	{
		respond(id, "200", grpc, one, sizeof(one), "0");
		nghttp2_submit_goaway(http, NGHTTP2_FLAG_NONE, id, NGHTTP2_NO_ERROR, NULL, 0);
	}
	else if (strcmp(path, "/last") == 0)
		/* those before it are answered yet */
		nghttp2_submit_goaway(http, NGHTTP2_FLAG_NONE, id - 2, NGHTTP2_NO_ERROR, NULL, 0);
	else if (strcmp(path, "/error") == 0)
	{
		nghttp2_nv	headers[] = {
			header(":status", "200"), header("content-type", grpc), header("grpc-status", "9"),
			header("grpc-message", "not%20so")
		};

		nghttp2_submit_response(http, id, headers, 4, NULL);
	}
}

static int
on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
		  size_t namelen, const uint8_t *value, size_t valuelen, uint8_t flags, void *arg)
{
	(void) session;
	(void) flags;
	(void) arg;
	if (namelen == 5 && memcmp(name, ":path", 5) == 0 && frame->hd.stream_id < 16)
		snprintf(paths[frame->hd.stream_id], sizeof(paths[0]), "%.*s", (int) valuelen, (const char *) value);
	return 0;
}

static int
on_frame(nghttp2_session *session, const nghttp2_frame *frame, void *arg)
{
	(void) session;
	(void) arg;
	if (frame->hd.type == NGHTTP2_DATA && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0)
		serve(frame->hd.stream_id);
	return 0;
}

static void
begin_http(uint32_t max_streams)
{
	nghttp2_session_callbacks *callbacks;
	nghttp2_settings_entry settings = {NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, max_streams};

	nghttp2_session_callbacks_new(&callbacks);
	nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
	nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
	nghttp2_session_server_new(&http, callbacks, NULL);
	nghttp2_session_callbacks_del(callbacks);
	nghttp2_submit_settings(http, NGHTTP2_FLAG_NONE, &settings, 1);
}

static int
choose_h2(SSL *ssl, const unsigned char **out, unsigned char *outlen, const unsigned char *in,
		  unsigned int inlen, void *arg)
{
	(void) ssl;
	(void) in;
	(void) inlen;
	(void) arg;
	*out = (const unsigned char *) "h2";
	*outlen = 2;
	return SSL_TLSEXT_ERR_OK;
}

static void
count_key_updates(int write_p, int version, int type, const void *buf, size_t len, SSL *ssl, void *arg)
{
	(void) version;
	(void) ssl;
	(void) arg;
	key_updates += !write_p && type == SSL3_RT_HANDSHAKE && len > 0 && *(const uint8_t *) buf == SSL3_MT_KEY_UPDATE;
}

/* TLS up to this version from now on. The certificate is its own authority, and goes into the file. */
static void
begin_tls(int version, const char *file)
{
	EVP_PKEY   *key = EVP_EC_gen("P-256");
	X509	   *x509 = X509_new();
	X509_EXTENSION *name = X509V3_EXT_conf_nid(NULL, NULL, NID_subject_alt_name, "DNS:localhost");
	FILE	   *out = fopen(file, "w");

	X509_set_version(x509, 2);
	X509_gmtime_adj(X509_getm_notBefore(x509), -60);
	X509_gmtime_adj(X509_getm_notAfter(x509), 3600);
	X509_set_pubkey(x509, key);
	X509_NAME_add_entry_by_txt(X509_get_subject_name(x509), "CN", MBSTRING_ASC, (const unsigned char *) "test", -1, -1, 0);
	X509_set_issuer_name(x509, X509_get_subject_name(x509));
	X509_add_ext(x509, name, -1);
	context = SSL_CTX_new(TLS_server_method());
	if (out == NULL || X509_sign(x509, key, EVP_sha256()) == 0 || PEM_write_X509(out, x509) != 1 ||
		SSL_CTX_use_certificate(context, x509) != 1 || SSL_CTX_use_PrivateKey(context, key) != 1)
		fail("no certificate");
	fclose(out);
	SSL_CTX_set_max_proto_version(context, version);
	SSL_CTX_set_alpn_select_cb(context, choose_h2, NULL);
	SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
	X509_EXTENSION_free(name);
	X509_free(x509);
	EVP_PKEY_free(key);
}

static void
end_tls(void)
{
	SSL_CTX_free(context);
	context = NULL;
}

static void
end_server(void)
{
	SSL_free(secure);
	secure = NULL;
	narrow = -1;
	if (server >= 0)
		close(server);
	server = -1;
	nghttp2_session_del(http);
	http = NULL;
	nleft = 0;
	close_after = false;
}

/* Somebody may have connected. */
static void
let_in(void)
{
	int			on = 1;

	if (server < 0 && (server = accept4(listener, NULL, NULL, SOCK_NONBLOCK)) >= 0)
		(void) setsockopt(server, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
	if (server < 0 || context == NULL || secure != NULL)
		return;
	secure = SSL_new(context);
	SSL_set_fd(secure, server);
	SSL_set_accept_state(secure);
	SSL_set_msg_callback(secure, count_key_updates);
}

static ssize_t
server_recv(uint8_t *bytes, size_t size)
{
	int			n;

	if (secure == NULL)
		return recv(server, bytes, size, 0);
	n = SSL_read(secure, bytes, (int) size);
	/* it has not got what it asked for, say */
	if (n < 0 && SSL_get_error(secure, n) == SSL_ERROR_SSL)
		close_after = true;
	return n;
}

static ssize_t
server_send(const uint8_t *bytes, size_t len)
{
	return secure == NULL ? send(server, bytes, len, MSG_NOSIGNAL) : SSL_write(secure, bytes, (int) len);
}

/* The server's turn. "step": so many bytes at a time. */
static void
server_turn(size_t step)
{
	static uint8_t bytes[16384];
	ssize_t		n;

	let_in();
	if (server < 0 || http == NULL)
		return;
	n = server_recv(bytes, step < sizeof(bytes) ? step : sizeof(bytes));
	if (n > 0)
		(void) nghttp2_session_mem_recv(http, bytes, (size_t) n);
	if (close_after)
	{
		end_server();
		return;
	}
	while (nleft > 0 || (nleft = nghttp2_session_mem_send(http, &left)) > 0)
	{
		n = server_send(left, (size_t) nleft < step ? (size_t) nleft : step);
		if (n <= 0)
			return;
		left += n;
		nleft -= n;
	}
}

/* ------------------------------------------------------------------------
 * The client
 * ------------------------------------------------------------------------
 */

static int	epoll;
static ZklEtcdChannel *channel;
static int	client;				/* its socket */
static int	nanswers;

static void
connect_to(const char *where, const ZklTlsFiles *files)
{
	char		error[ZKL_ETCD_TEXT_SIZE];

	/* the lowest one that is free */
	client = dup(epoll);
	close(client);
	channel = zkl_etcd_channel_open(epoll, where, "localhost", files, fail, error, sizeof(error));
	if (channel == NULL)
		fail(error);
}

/* Both sides in turn, until this is heard; false = it is not. */
static bool
hear(ZklEtcdHeardKind kind, ZklEtcdHeard *heard, size_t step)
{
	for (int i = 0; i < ROUNDS; i++)
	{
		struct epoll_event event;

		server_turn(step);
		(void) epoll_wait(epoll, &event, 1, i < 100 ? 0 : 5);
		zkl_etcd_channel_receive(channel);
		while (zkl_etcd_channel_next(channel, heard))
		{
			nanswers += heard->kind == ZKL_ETCD_HEARD_ANSWER;
			if (heard->kind == kind)
				return true;
		}
		zkl_etcd_channel_flush(channel);
	}
	return false;
}

static void
finish(void)
{
	zkl_etcd_channel_free(channel);
	end_server();
}

static void
check_answer(const char *path, ZklEtcdOutcome outcome, int code, size_t step)
{
	ZklEtcdHeard heard;

	begin_http(100);
	connect_to(address, NULL);
	nanswers = 0;
	CHECK(hear(ZKL_ETCD_HEARD_READY, &heard, step), "%s: ready", path);
	CHECK(zkl_etcd_channel_call(channel, path, (const uint8_t *) "hello", 5, &heard), "%s: taken", path);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, step) && heard.outcome == outcome && heard.code == code &&
		  heard.cookie == &heard, "%s, by %d bytes: outcome", path, (int) step);
	if (outcome == ZKL_ETCD_DONE)
		CHECK(heard.len == 2 && memcmp(heard.bytes, "ok", 2) == 0, "%s: the message", path);
	if (code == 9 && outcome == ZKL_ETCD_NOT_EXECUTED)
		CHECK_STR(heard.text, "not so", "and its text");
	zkl_etcd_channel_break(channel, "enough");
	CHECK(hear(ZKL_ETCD_HEARD_BROKEN, &heard, step) && nanswers == 1, "%s: answered once", path);
	CHECK(!zkl_etcd_channel_call(channel, path, NULL, 0, NULL), "%s: nothing is taken when it is broken", path);
	finish();
}

/* Two calls where the server allows one at a time; and what waits when it goes away. */
static void
test_limits(void)
{
	ZklEtcdHeard heard;

	begin_http(1);
	connect_to(address, NULL);
	(void) hear(ZKL_ETCD_HEARD_READY, &heard, 16384);
	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_DONE, "one stream at a time: the first");
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_DONE, "then the second");
	finish();

	begin_http(1);
	connect_to(address, NULL);
	(void) hear(ZKL_ETCD_HEARD_READY, &heard, 16384);
	(void) zkl_etcd_channel_call(channel, "/goaway", NULL, 0, NULL);
	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_DONE, "an answer with GOAWAY behind it");
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_NOT_EXECUTED, "what_waited_behind_goaway_is_never_answered: it was not executed");
	CHECK(zkl_etcd_channel_state(channel) != ZKL_ETCD_CHANNEL_READY, "and nothing more is taken");
	finish();
}

/* A server that wants to go, and answers what it has. */
static void
test_goodbye(void)
{
	ZklEtcdHeard heard;
	char		first,
				last;

	begin_http(100);
	connect_to(address, NULL);
	(void) hear(ZKL_ETCD_HEARD_READY, &heard, 16384);
	(void) zkl_etcd_channel_call(channel, "/wait", NULL, 0, &first);
	(void) zkl_etcd_channel_call(channel, "/last", NULL, 0, &last);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.cookie == &last && heard.outcome == ZKL_ETCD_NOT_EXECUTED,
		  "a call that was sent, above the last one of GOAWAY: not executed");
	CHECK(zkl_etcd_channel_state(channel) == ZKL_ETCD_CHANNEL_DRAINING && !zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL),
		  "no other one is taken");
	strcpy(paths[1], "/ok");
	serve(1);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.cookie == &first && heard.outcome == ZKL_ETCD_DONE,
		  "a call up to the last one of GOAWAY: answered");
	CHECK(hear(ZKL_ETCD_HEARD_BROKEN, &heard, 16384), "and then it is over");
	finish();
}

/* Let the channel write to a full socket, and then make room. */
static void
check_full_socket(const char *what)
{
	struct epoll_event event;

	narrow = client;
	narrow_room = refused_writes = 0;
	for (int i = 0; i < ROUNDS && refused_writes == 0; i++)
	{
		(void) epoll_wait(epoll, &event, 1, 5);
		zkl_etcd_channel_receive(channel);
	}
	CHECK(refused_writes > 0 && zkl_etcd_channel_state(channel) != ZKL_ETCD_CHANNEL_BROKEN,
		  "%s meets a full socket, and the connection stays", what);
	CHECK(epoll_wait(epoll, &event, 1, 0) == 1 && (event.events & EPOLLOUT) != 0, "the channel waits for room");
	narrow = -1;
}

static void
test_slow_network(void)
{
	ZklEtcdHeard heard;

	begin_http(100);
	connect_error = EINPROGRESS;
	connect_to(address, NULL);
	zkl_etcd_channel_receive(channel);
	CHECK(zkl_etcd_channel_state(channel) == ZKL_ETCD_CHANNEL_CONNECTING, "a slow connection is waited for");
	(void) syscall(SYS_connect, client, &dialed, sizeof(struct sockaddr_in));
	CHECK(hear(ZKL_ETCD_HEARD_READY, &heard, 16384), "it is used when it is established");
	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	check_full_socket("a call");
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_DONE, "the call is then answered");
	CHECK(!zkl_etcd_channel_stream_send(channel, NULL, 0), "no message is taken without a stream");
	finish();
}

/* A call that cannot be allocated is not taken, and the connection stays usable. */
static void
test_no_memory(void)
{
	ZklEtcdHeard heard;
	char		error[ZKL_ETCD_TEXT_SIZE];

	failing_allocation = 1;
	CHECK(zkl_etcd_channel_open(epoll, address, "localhost", NULL, fail, error, sizeof(error)) == NULL &&
		  strcmp(error, "out of memory") == 0, "no memory for a channel");

	begin_http(100);
	connect_to(address, NULL);
	(void) hear(ZKL_ETCD_HEARD_READY, &heard, 16384);
	for (int i = 1; i <= 2; i++)
	{
		failing_allocation = i;
		CHECK(!zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL), "no memory for part %d of a call", i);
	}
	failing_allocation = 1;
	CHECK(!zkl_etcd_channel_stream(channel, "/wait", NULL), "no memory for a stream");

	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	failing_allocation = 1;
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_UNKNOWN,
		  "no memory for a response: the outcome is unknown");
	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_DONE, "the next call succeeds");
	CHECK(zkl_etcd_channel_stream(channel, "/wait", NULL), "so does a stream");
	CHECK(!zkl_etcd_channel_stream(channel, "/wait", NULL), "but not a second one");
	finish();
}

/* connect() fails before anything is sent. */
static void
test_no_route(void)
{
	const struct sockaddr_in6 *ipv6 = (const struct sockaddr_in6 *) &dialed;
	char		error[ZKL_ETCD_TEXT_SIZE];

	connect_error = ENETUNREACH;
	CHECK(zkl_etcd_channel_open(epoll, address, "localhost", NULL, fail, error, sizeof(error)) == NULL &&
		  strcmp(error, strerror(ENETUNREACH)) == 0, "no route to a member: %s", error);

	connect_error = ENETUNREACH;
	(void) zkl_etcd_channel_open(epoll, "[::1]:2379", "::1", NULL, fail, error, sizeof(error));
	connect_error = 0;
	if (strcmp(error, strerror(EAFNOSUPPORT)) == 0)
		CHECK(true, "# SKIP this machine has no IPv6");
	else
		CHECK(ipv6->sin6_family == AF_INET6 && IN6_IS_ADDR_LOOPBACK(&ipv6->sin6_addr) && ntohs(ipv6->sin6_port) == 2379,
			  "an IPv6 member is dialed at its address and port");

	CHECK(zkl_etcd_channel_open(epoll, "localhost:2379", "localhost", NULL, fail, error, sizeof(error)) == NULL &&
		  strstr(error, "not a valid address") != NULL, "the channel looks up no name: %s", error);
}

/* TLS that has something to say while it reads, and a handshake that comes in drops. */
static void
test_tls(void)
{
	char		file[] = "/tmp/zklock-test-XXXXXX";
	ZklTlsFiles files = {file, NULL, NULL};
	ZklEtcdHeard heard;
	struct epoll_event event;
	int			ca = mkstemp(file);

	close(ca);
	begin_tls(TLS1_3_VERSION, file);

	/* the server stops in the middle of its first words */
	begin_http(100);
	connect_to(address, &files);
	while (server < 0)
		let_in();
	narrow = server;
	narrow_room = 100;
	for (int i = 0; i < 100; i++)
	{
		server_turn(16384);
		(void) epoll_wait(epoll, &event, 1, 0);
		zkl_etcd_channel_receive(channel);
	}
	CHECK(narrow_room == 0 && zkl_etcd_channel_state(channel) == ZKL_ETCD_CHANNEL_CONNECTING, "a handshake that stops half way is waited for");
	CHECK(epoll_wait(epoll, &event, 1, 50) == 0, "and nothing is done meanwhile");
	for (int i = 0; i < 5000 && zkl_etcd_channel_state(channel) == ZKL_ETCD_CHANNEL_CONNECTING; i++)
	{
		narrow_room = 1;
		server_turn(16384);
		zkl_etcd_channel_receive(channel);
	}
	narrow = -1;
	CHECK(hear(ZKL_ETCD_HEARD_READY, &heard, 16384), "it goes on, byte by byte");

	/* the server wants other keys */
	CHECK(SSL_key_update(secure, SSL_KEY_UPDATE_REQUESTED) == 1 && SSL_do_handshake(secure) == 1, "the server asks for a key update");

	/*
	 * the first may be sent before that is read; the second comes with our
	 * own update
	 */
	for (int i = 0; i < 2; i++)
	{
		(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
		CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_DONE, "calls go on");
	}
	CHECK_INT(key_updates, 1, "and it has them");
	finish();
	end_tls();

	/*
	 * the server wants another handshake, and there is no room for our first
	 * words of that
	 */
	begin_tls(TLS1_2_VERSION, file);
	begin_http(100);
	connect_to(address, &files);
	CHECK(hear(ZKL_ETCD_HEARD_READY, &heard, 16384), "TLS 1.2");
	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384), "a call, after which nothing is in flight");
	narrow = client;
	narrow_room = refused_writes = 0;
	CHECK(SSL_renegotiate(secure) == 1 && SSL_do_handshake(secure) == 1, "the server wants to negotiate again");
	CHECK(epoll_wait(epoll, &event, 1, 1000) == 1, "which comes");
	zkl_etcd_channel_receive(channel);
	zkl_etcd_channel_flush(channel);
	CHECK(refused_writes > 0, "the read has to write, and the socket is full");
	narrow = -1;
	CHECK(epoll_wait(epoll, &event, 1, 1000) == 1, "what_a_read_has_to_write_waits_for_something_to_read: it waits for room");
	(void) zkl_etcd_channel_call(channel, "/ok", NULL, 0, NULL);
	CHECK(hear(ZKL_ETCD_HEARD_ANSWER, &heard, 16384) && heard.outcome == ZKL_ETCD_DONE, "and calls go on behind it");
	finish();

	/* the client has no room for its first message */
	begin_http(100);
	connect_to(address, &files);
	check_full_socket("a TLS handshake");
	CHECK(hear(ZKL_ETCD_HEARD_READY, &heard, 16384), "the handshake continues when there is room");
	finish();

	/* the server ends the handshake with the alert close_notify */
	connect_to(address, &files);
	while (server < 0)
		let_in();
	(void) send(server, "\x15\x03\x03\x00\x02\x01\x00", 7, MSG_NOSIGNAL);
	CHECK(hear(ZKL_ETCD_HEARD_BROKEN, &heard, 1) && strcmp(heard.text, "the server closed the connection") == 0,
		  "a close in the TLS handshake: %s", heard.text);
	finish();
	end_tls();
	unlink(file);
}

static void
check_stranger(const char *says, size_t len, const char *text)
{
	ZklEtcdHeard heard;

	connect_to(address, NULL);
	while (server < 0)
		server_turn(1);
	if (len > 0)
		(void) send(server, says, len, MSG_NOSIGNAL);
	shutdown(server, SHUT_WR);
	CHECK(hear(ZKL_ETCD_HEARD_BROKEN, &heard, 1) && strstr(heard.text, text) != NULL, "\"%s\" is said", text);
	finish();
}

int
main(void)
{
	struct sockaddr_in sock = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	socklen_t	len = sizeof(sock);
	ZklTlsFiles files = {NULL, NULL, NULL};
	ZklEtcdHeard heard;
	char		error[ZKL_ETCD_TEXT_SIZE];

	signal(SIGPIPE, SIG_IGN);
	epoll = epoll_create1(EPOLL_CLOEXEC);
	listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
	if (bind(listener, (struct sockaddr *) &sock, len) != 0 || listen(listener, 8) != 0 ||
		getsockname(listener, (struct sockaddr *) &sock, &len) != 0)
		fail("no listener");
	snprintf(address, sizeof(address), "127.0.0.1:%d", ntohs(sock.sin_port));

	test_frames();
	test_frame_growth();
	test_outcomes();
	test_nesting();
	test_unknown_fields();
	for (size_t step = 1; step <= 16384; step *= 16384)
	{
		check_answer("/ok", ZKL_ETCD_DONE, 0, step);
		check_answer("/two", ZKL_ETCD_UNKNOWN, 0, step);
		check_answer("/more", ZKL_ETCD_UNKNOWN, 0, step);
		check_answer("/late", ZKL_ETCD_UNKNOWN, 9, step);
		check_answer("/compressed", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_NONE, step);
		check_answer("/huge", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_EXHAUSTED, step);
		check_answer("/nostatus", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_NONE, step);
		check_answer("/wordy", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_UNKNOWN, step);
		check_answer("/long", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_UNKNOWN, step);
		check_answer("/503", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_NONE, step);
		check_answer("/html", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_NONE, step);
		check_answer("/refused", ZKL_ETCD_NOT_EXECUTED, ZKL_ETCD_CODE_NONE, step);
		check_answer("/internal", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_NONE, step);
		check_answer("/error", ZKL_ETCD_NOT_EXECUTED, 9, step);
		check_answer("/cut", ZKL_ETCD_UNKNOWN, ZKL_ETCD_CODE_NONE, step);
		check_answer("/goaway", ZKL_ETCD_DONE, 0, step);
	}
	test_limits();
	test_goodbye();
	test_slow_network();
	test_no_memory();
	test_no_route();

	/* no connection has worked yet, so there are no earlier files to use */
	files.ca = "/nonexistent";
	CHECK(zkl_etcd_channel_open(epoll, "127.0.0.1:1", "localhost", &files, fail, error, sizeof(error)) == NULL &&
		  strstr(error, "zklock.ssl_ca_file") != NULL, "a CA file that is not there: %s", error);
	files.ca = NULL;
	test_tls();
	check_stranger("HTTP/1.1 400 Bad Request\r\n\r\n", 28, "a server that speaks HTTP/1");
	check_stranger("\x15\x03\x01\x00\x02\x02\x0a", 7, "a server that expects TLS");
	check_stranger("", 0, "closed the connection without sending any data; check the scheme");

	/* TLS where there is none */
	connect_to(address, &files);
	while (server < 0)
		server_turn(1);
	(void) send(server, "HTTP/1.1 400 Bad Request\r\n\r\n", 28, MSG_NOSIGNAL);
	CHECK(hear(ZKL_ETCD_HEARD_BROKEN, &heard, 1) && strstr(heard.text, "without TLS") != NULL, "TLS to a plain port: %s", heard.text);
	finish();

	/* nobody there; no address */
	close(listener);
	connect_to(address, NULL);
	CHECK(hear(ZKL_ETCD_HEARD_BROKEN, &heard, 1) && strstr(heard.text, "refused") != NULL, "nobody listens");
	finish();
	CHECK(zkl_etcd_channel_open(epoll, "nonsense", "nonsense", NULL, fail, error, sizeof(error)) == NULL, "no address: %s", error);
	close(epoll);
	return check_done();
}
