/*-------------------------------------------------------------------------
 *
 * members.c
 *	  Connections to one member of the cluster at a time; calls, and their answers.
 *
 * This is the connection for calls; watch_stream.c has another one. A member that does not answer for T/4,
 * or says for as long that it cannot, is left for the next one of zklock.hosts. What was
 * under way is unknown then.
 *
 * A member without quorum still accepts connections. So a connection counts, in the log and in
 * zk_session, only when a step of the lease has been answered on it.
 *
 * A member that stops, or a proxy before it, says so first (GOAWAY) and still answers the
 * calls that it has. They may end, for T/4 at most; nothing else is sent meanwhile.
 *
 * Each attempt to connect looks the member's name up. While that is slow or fails, the last known
 * addresses are used.
 *
 * A new connection is used only if its member belongs to the cluster that choice.c has chosen.
 * A call that etcd refuses for its token waits for a login (auth.c), and is sent again.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "etcd/connection/survey.h"

/*
 * Between two attempts to connect; and so long after the last one of a round, in which all
 * members were tried, begins the next round.
 */
#define ATTEMPT_PERIOD	ZKL_MS(50)
#define ROUND_PERIOD	ZKL_MS(500)

/* zk_session.trouble shows a refusal for this long. */
#define REFUSAL_SHOWN	ZKL_MS(20000)

#define GOODBYE			"the member is closing its connections"
#define NO_QUORUM		"etcd may have lost its quorum"

static void open_channel(Connection *conn, ZklTime now);
static void lose_member(Connection *conn, const char *why, ZklTime now);
static void answer(Connection *conn, Request *call, const Answer *what, ZklTime now);
static void identify(Connection *conn, ZklTime now);
static void on_identity(Connection *conn, const ZklEtcdHeard *heard, ZklTime now);
static void check_cluster(Connection *conn, ZklTime now);

/* One for the process: it stays the same for ever. */
int
etcd_epoll(void)
{
	static int	epoll = -1;

	if (epoll < 0)
		epoll = epoll_create1(EPOLL_CLOEXEC);
	return epoll;
}

/* Begin. The caller has set the first group of fields, and has attached to the session. */
void
etcd_connection_init(Connection *conn, ZklTime now)
{
	if (etcd_epoll() < 0)
		etcd_fail(conn->reporter, "could not create an epoll descriptor");
	etcd_arena_init(&conn->arena, conn->target->host->fail);
	conn->leaving_cause = ZKL_TROUBLE_CONNECTION;
	conn->status.quota = DEFAULT_QUOTA;
	/* not all servers begin with the same member */
	conn->member = (int) ((unsigned int) conn->target->pid % (unsigned int) zkl_hosts_members(conn->target->hosts));
	etcd_look_up_members(conn, now);
	etcd_choice_attach(conn);
}

/* The target has been replaced. */
void
etcd_connection_reload(Connection *conn, bool hosts_changed, ZklTime now)
{
	/* whoever has changed something wants to know what is wrong now */
	conn->causes.n = 0;
	conn->chooser.causes.n = 0;
	etcd_survey_want(conn, SURVEY_ANEW);
	if (!hosts_changed)
		return;
	etcd_look_up_members(conn, now);
	etcd_next_member(conn, "zklock.hosts changed", now);
	conn->member = 0;
	conn->retry_at = 0;
}

/* Write the key that queries use when any key will do. */
void
etcd_root_key(const Connection *conn, char key[ROOT_KEY_SIZE])
{
	snprintf(key, ROOT_KEY_SIZE, "%s///", conn->target->root);
}

/* ------------------------------------------------------------------------
 * Getting to a member, and from it to the next
 * ------------------------------------------------------------------------
 */

/* Of a name that stands for several, another one in each round. */
static void
choose_address(Connection *conn, const ZklResolved *resolved)
{
	const char *addresses = resolved->addresses;
	int			n = 1;
	int			which;

	for (const char *p = addresses; *p != '\0'; p++)
		n += *p == ',';
	conn->only_address = n == 1 && !resolved->saved && zkl_hosts_members(conn->target->hosts) == 1;
	which = conn->attempts / zkl_hosts_members(conn->target->hosts) % n;
	while (which-- > 0)
		addresses += strcspn(addresses, ",") + 1;
	snprintf(conn->address, sizeof(conn->address), "%.*s", (int) strcspn(addresses, ","), addresses);
}

/* Write an entry of zklock.hosts as host:port. */
void
etcd_member_name(const Connection *conn, int member, char *name, size_t size)
{
	ZklHostPort entry;

	zkl_hosts_member(conn->target->hosts, member, &entry);
	snprintf(name, size, strchr(entry.host, ':') != NULL ? "[%s]:%s" : "%s:%s", entry.host, entry.port);
}

/* Start to look up the names of all members, so that slow lookups overlap. */
void
etcd_look_up_members(Connection *conn, ZklTime now)
{
	char		name[MEMBER_NAME_SIZE];

	for (int i = 0; i < zkl_hosts_members(conn->target->hosts); i++)
	{
		etcd_member_name(conn, i, name, sizeof(name));
		zkl_resolve_start(name, conn->addresses, now);
	}
}

/* Get what is known of the addresses of an entry of zklock.hosts. */
void
etcd_member_addresses(Connection *conn, int member, ZklTime now, ZklResolved *resolved)
{
	char		name[MEMBER_NAME_SIZE];

	etcd_member_name(conn, member, name, sizeof(name));
	zkl_resolve_result(name, conn->addresses, now, resolved);
}

/* Begin to connect when an address of the member is known. */
static void
look_up(Connection *conn, ZklTime now)
{
	char		name[MEMBER_NAME_SIZE];
	ZklResolved resolved;

	if (now < conn->retry_at)
		return;
	if (!conn->resolving)
	{
		etcd_member_name(conn, conn->member, name, sizeof(name));
		snprintf(conn->server, sizeof(conn->server), "%.*s", (int) sizeof(conn->server) - 1, name);
		zkl_resolve_start(name, conn->addresses, now);
		conn->resolving = true;
		conn->opened_at = now;
	}
	etcd_member_addresses(conn, conn->member, now, &resolved);
	if (resolved.wait && now - conn->opened_at < conn->stall)
		return;
	if (resolved.addresses[0] != '\0')
	{
		/* if the connection fails, its address may be out of date */
		if (resolved.error != NULL)
			etcd_trouble_for(conn->reporter, ZKL_TROUBLE_LOOKUP, resolved.error, conn->timeout);
		if (resolved.error != NULL && zkl_cause_is_new(&conn->causes, resolved.error, now))
			etcd_log(conn->reporter, "The worker uses the last known addresses.", "zklock: %s", resolved.error);
		choose_address(conn, &resolved);
		open_channel(conn, now);
	}
	else if (resolved.error != NULL)
		lose_member(conn, resolved.error, now);
	/* the lookup goes on; a session has no time to wait for it */
	else if (etcd_session_state(conn).began || now - conn->opened_at >= conn->stall)
		lose_member(conn, "could not resolve the name: no answer from the name servers yet", now);
}

/* Start to connect to an address of this entry of zklock.hosts. Returns NULL, with "error", on failure. */
ZklEtcdChannel *
etcd_open_channel(Connection *conn, int member, const char *address, char *error, size_t size)
{
	ZklTlsFiles files = {conn->target->ssl_ca_file, conn->target->ssl_cert_file, conn->target->ssl_key_file};
	bool		tls = zkl_hosts_scheme(conn->target->hosts, NULL) == ZKL_SCHEME_ETCDS;
	ZklHostPort entry;

	zkl_hosts_member(conn->target->hosts, member, &entry);
	return zkl_etcd_channel_open(etcd_epoll(), address, entry.host, tls ? &files : NULL,
								 conn->target->host->fail, error, size);
}

static void
open_channel(Connection *conn, ZklTime now)
{
	char		error[ZKL_ETCD_TEXT_SIZE];

	conn->resolving = false;
	conn->opened_at = now;
	conn->channel = etcd_open_channel(conn, conn->member, conn->address, error, sizeof(error));
	if (conn->channel == NULL)
		lose_member(conn, error, now);
	else
	{
		conn->link = LINK_CONNECTING;
		etcd_survey_connecting(conn);
	}
}

/* All calls that wait for a token, or were not taken, are answered: nobody has seen them. */
static void
answer_unsent(Connection *conn, const char *text, ZklTime now)
{
	Answer		what = {.outcome = ZKL_ETCD_NOT_EXECUTED, .code = ZKL_ETCD_CODE_NONE, .text = text};

	while (conn->unsent != NULL)
	{
		Request    *call = conn->unsent;

		conn->unsent = call->next;
		answer(conn, call, &what, now);
	}
}

/* What the channel has heard. */
static void
take_heard(Connection *conn, ZklTime now)
{
	ZklEtcdHeard heard;

	while (conn->channel != NULL && zkl_etcd_channel_next(conn->channel, &heard))
	{
		Answer		what = {
			.outcome = heard.outcome, .code = heard.code, .text = heard.text,
			.bytes = heard.bytes, .len = heard.len
		};

		switch (heard.kind)
		{
			case ZKL_ETCD_HEARD_READY:
				identify(conn, now);
				break;
			case ZKL_ETCD_HEARD_ANSWER:
				assert(conn->in_flight > 0);
				conn->in_flight--;
				answer(conn, heard.cookie, &what, now);
				break;
			case ZKL_ETCD_HEARD_DRAINING:
				if (conn->link == LINK_CONNECTED)
				{
					conn->link = LINK_LEAVING;
					conn->leaving_since = now;
				}
				else
					snprintf(conn->leaving, sizeof(conn->leaving), GOODBYE);
				break;
			case ZKL_ETCD_HEARD_BROKEN:
				snprintf(conn->leaving, sizeof(conn->leaving), "%s", heard.text);
				break;
			case ZKL_ETCD_HEARD_MESSAGE:
			case ZKL_ETCD_HEARD_END:
				on_identity(conn, &heard, now);
				break;
		}
	}
}

/*
 * Leave the member for the next one. Whatever was under way is unknown, and is answered so
 * before the machines hear that the connection is gone.
 */
static void
lose_member(Connection *conn, const char *why, ZklTime now)
{
	bool		was_connected = conn->link == LINK_CONNECTED || conn->link == LINK_LEAVING;
	bool		had_served = conn->served;
	ZklTrouble	cause = conn->leaving_cause;
	char		text[ZKL_TROUBLE_SIZE];

	snprintf(text, sizeof(text), "%.60s: %.180s", conn->server, why);
	if (conn->channel != NULL)
	{
		zkl_etcd_channel_break(conn->channel, why);
		take_heard(conn, now);
		zkl_etcd_channel_free(conn->channel);
		conn->channel = NULL;
	}
	conn->link = LINK_NONE;
	answer_unsent(conn, why, now);
	conn->leaving[0] = '\0';
	conn->leaving_cause = ZKL_TROUBLE_CONNECTION;
	assert(conn->in_flight == 0);
	conn->notify(conn->owner, LINK_EVENT_CLOSED, now);
	conn->resolving = false;
	conn->failing_since = 0;
	conn->auth.authenticating = false;
	conn->member_cluster = 0;
	conn->served = false;
	if (had_served)
		etcd_log(conn->reporter, NULL, "zklock: connection to etcd lost: %s", text);
	if (was_connected)
		conn->notify(conn->owner, LINK_EVENT_DISCONNECTED, now);
	if (cause != ZKL_TROUBLE_CONNECTION)
	{
		etcd_trouble(conn->reporter, ZKL_TROUBLE_CONNECTION, "");
		etcd_trouble(conn->reporter, cause, text);
	}
	/* one that is lost while the lease lasts is nobody's trouble yet */
	else if (!had_served || etcd_session_state(conn).deadline <= now)
		etcd_trouble(conn->reporter, ZKL_TROUBLE_CONNECTION, text);

	conn->member = (conn->member + 1) % zkl_hosts_members(conn->target->hosts);
	conn->attempts++;
	/* a wrong password has asked for a longer pause */
	conn->retry_at = Max(conn->retry_at, now + ATTEMPT_PERIOD);
	if (conn->attempts % zkl_hosts_members(conn->target->hosts) == 0)
		conn->retry_at = Max(conn->retry_at, conn->opened_at + ROUND_PERIOD);
	/* the address is no part of the cause */
	if (!had_served && zkl_cause_is_new(&conn->causes, why, now))
		etcd_log(conn->reporter, NULL, "zklock: no connection to etcd: %s", text);
}

void
etcd_next_member(Connection *conn, const char *why, ZklTime now)
{
	if (conn->link != LINK_NONE)
		lose_member(conn, why, now);
	else
		conn->resolving = false;
}

/* Until when must it answer a step of the lease's, and what was written, whatever else it answers? */
static ZklTime
must_answer_until(const Connection *conn, ZklTime answer_by)
{
	/* the time of a call that has waited for a login starts again */
	return Max(answer_by, conn->auth.login_answered + conn->stall);
}

/* The member has named its cluster, and the survey has to say whether that is the one to use. */
static bool
waits_for_survey(const Connection *conn)
{
	return conn->link == LINK_IDENTIFYING && conn->member_cluster != 0;
}

/* Is the member of no use any more? Then say why. */
static bool
is_useless(const Connection *conn, ZklTime answer_by, ZklTime now, char why[ZKL_ETCD_TEXT_SIZE])
{
	if (conn->leaving[0] != '\0')
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "%s", conn->leaving);
	else if (conn->link == LINK_LEAVING)
	{
		if (conn->in_flight > 0 && now - conn->leaving_since < conn->stall)
			return false;
		snprintf(why, ZKL_ETCD_TEXT_SIZE, GOODBYE);
	}
	else if (waits_for_survey(conn))
		return false;
	else if (conn->auth.authenticating)
	{
		if (now < etcd_login_until(conn))
			return false;
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no answer to a login within %ld ms; the member is overloaded, or " NO_QUORUM,
				 (long) ((now - conn->auth.login_sent) / 1000));
	}
	else if (conn->link != LINK_CONNECTED && now - conn->opened_at >= conn->stall)
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no connection within %ld ms",
				 (long) ((now - conn->opened_at) / 1000));
	else if (conn->link == LINK_CONNECTED && !conn->served && now >= must_answer_until(conn, answer_by))
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "the member accepts connections but does not answer; " NO_QUORUM);
	else if (conn->in_flight > 0 && now - conn->silent_since >= conn->stall)
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no answer from etcd for %ld ms, trying the next server",
				 (long) ((now - conn->silent_since) / 1000));
	else if (conn->link == LINK_CONNECTED && now >= must_answer_until(conn, answer_by))
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no answer to a heartbeat or a write in time, trying the next server");
	else if (conn->failing_since != 0 && now - conn->failing_since >= conn->stall)
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "%s", conn->failure);
	else
		return false;
	return true;
}

/*
 * What is due for the connection; called all the time. The member is left if the session still
 * waits for a response at "answer_by".
 */
void
etcd_connection_advance(Connection *conn, ZklTime answer_by, ZklTime now)
{
	char		why[ZKL_ETCD_TEXT_SIZE];

	etcd_choice_advance(conn, now);
	check_cluster(conn, now);
	if (conn->link != LINK_NONE && is_useless(conn, answer_by, now, why))
		lose_member(conn, why, now);
	if (conn->link == LINK_NONE)
		look_up(conn, now);
}

/* When does it want to be called again? */
ZklTime
etcd_connection_next(const Connection *conn, ZklTime answer_by, ZklTime now)
{
	ZklTime		at = Min(now + ZKL_MS(1000), etcd_choice_next(conn, now));

	/* what waits for a token waits for an answer */
	if (conn->leaving[0] != '\0' || (conn->unsent != NULL && !conn->auth.authenticating))
		return now;
	if (conn->link == LINK_LEAVING)
		return conn->in_flight > 0 ? conn->leaving_since + conn->stall : now;
	if (conn->link == LINK_NONE)
		return Min(at, Max(conn->retry_at, now + ZKL_MS(conn->resolving ? 5 : 0)));
	if (waits_for_survey(conn))
		return at;
	if (conn->auth.authenticating)
		return Min(at, etcd_login_until(conn));
	if (conn->link != LINK_CONNECTED)
		at = Min(at, conn->opened_at + conn->stall);
	if (conn->in_flight > 0)
		at = Min(at, conn->silent_since + conn->stall);
	if (conn->link == LINK_CONNECTED)
		at = Min(at, must_answer_until(conn, answer_by));
	if (conn->failing_since != 0)
		at = Min(at, conn->failing_since + conn->stall);
	return at;
}

/* ------------------------------------------------------------------------
 * Bytes in and out
 * ------------------------------------------------------------------------
 */

void
etcd_connection_receive(Connection *conn)
{
	ZklTime		now;

	/*
	 * the time is taken when all is here: an answer must not seem to be older
	 * than it is
	 */
	if (conn->channel != NULL)
		zkl_etcd_channel_receive(conn->channel);
	now = zkl_now();
	if (conn->channel != NULL)
		take_heard(conn, now);
	etcd_survey_receive(conn, conn->chooser.survey);
	if (conn->unsent != NULL && !conn->auth.authenticating)
		answer_unsent(conn, "could not send the request on the connection", now);
}

void
etcd_connection_flush(Connection *conn)
{
	if (conn->channel != NULL)
		zkl_etcd_channel_flush(conn->channel);
}

/* ------------------------------------------------------------------------
 * Calls
 * ------------------------------------------------------------------------
 */

/* Returns "size" zeroed bytes that begin with a request. They are freed after the handler has run. */
Request *
etcd_request_new(Connection *conn, Handler handler, size_t size)
{
	Request    *request = etcd_alloc(conn->reporter, size);

	request->handler = handler;
	return request;
}

void
etcd_request_free(Request *request)
{
	/* it may hold a password */
	if (request->bytes != NULL)
		explicit_bzero(request->bytes, request->len);
	free(request->bytes);
	free(request);
}

static void
put_back(Connection *conn, Request *call)
{
	call->next = conn->unsent;
	conn->unsent = call;
}

/* Give it to the channel. One that does not take it will have been answered by run(). */
static void
hand_over(Connection *conn, Request *call, ZklTime now)
{
	if (conn->channel == NULL ||
		!zkl_etcd_channel_call(conn->channel, call->method, call->bytes, call->len, call))
	{
		/* 2^30 calls are all that a connection of HTTP/2 has numbers for */
		if (conn->channel != NULL && zkl_etcd_channel_state(conn->channel) == ZKL_ETCD_CHANNEL_READY)
			snprintf(conn->leaving, sizeof(conn->leaving), "the connection accepts no more requests");
		put_back(conn, call);
		return;
	}
	call->login = conn->auth.logins;
	if (conn->in_flight++ == 0)
		conn->silent_since = now;
	conn->requests++;
}

/* It is answered once, later: never in here. */
void
etcd_request_send(Connection *conn, Request *call, const char *method, const ProtobufCMessage * request, ZklTime now)
{
	call->method = method;
	call->len = protobuf_c_message_get_packed_size(request);
	call->bytes = etcd_alloc(conn->reporter, call->len + 1);
	protobuf_c_message_pack(request, call->bytes);
	etcd_arena_reset(&conn->arena);
	if (conn->auth.authenticating)
		put_back(conn, call);
	else
		hand_over(conn, call, now);
}

/*
 * How well is the member? One that says for long that it cannot is as good as none. A member
 * that is cut off from its cluster goes on answering what it can answer alone.
 */
static void
note_health(Connection *conn, const Request *call, const Answer *what, ZklTime now)
{
	bool		answered = what->outcome == ZKL_ETCD_DONE ||
		(etcd_was_refused(what) && what->code != ZKL_ETCD_CODE_NONE);

	/* also a server that is not etcd */
	bool		cannot = what->outcome == ZKL_ETCD_UNKNOWN ||
		what->code == ZKL_ETCD_CODE_PRECONDITION || what->code == ZKL_ETCD_CODE_UNIMPLEMENTED;

	if (zkl_etcd_wrong_member(what->code, what->text))
		snprintf(conn->leaving, sizeof(conn->leaving), "%s", what->text);
	if (call->local)
		return;
	if (answered)
		conn->silent_since = now;
	if (!call->of_lease)
		return;
	if (answered && !cannot)
	{
		conn->failing_since = 0;
		conn->served = true;
	}
	if (what->outcome == ZKL_ETCD_DONE)
		conn->attempts = 0;
	if (cannot && conn->failing_since == 0)
	{
		conn->failing_since = now;
		snprintf(conn->failure, sizeof(conn->failure), "%s", what->text);
	}
}

static void
answer(Connection *conn, Request *call, const Answer *what, ZklTime now)
{
	note_health(conn, call, what, now);
	if (conn->link == LINK_CONNECTED && etcd_login_may_help(conn, call, what))
	{
		call->logins++;
		/* a login may have ended while the call was in flight */
		if (call->login != conn->auth.logins && !conn->auth.authenticating)
			hand_over(conn, call, now);
		else
		{
			put_back(conn, call);
			etcd_login(conn, now);
		}
		return;
	}
	call->handler(conn, call, what, now);
	etcd_arena_reset(&conn->arena);
	etcd_request_free(call);
}

/* etcd has said no: what does whoever looks after it have to know? */
void
etcd_say_refused(Connection *conn, const Answer *what)
{
	char		text[ZKL_TROUBLE_SIZE];
	ZklTrouble	cause = ZKL_TROUBLE_REFUSED;

	if (what->code == ZKL_ETCD_CODE_NONE || zkl_etcd_wrong_member(what->code, what->text))
		return;
	if (zkl_etcd_wants_token(what->code, what->text) && conn->target->credentials_file[0] == '\0')
	{
		cause = ZKL_TROUBLE_LOGIN;
		snprintf(text, sizeof(text), "etcd requires a user name and password: set zklock.credentials_file");
	}
	else if (what->outcome == ZKL_ETCD_NOSPACE)
	{
		cause = ZKL_TROUBLE_FULL;
		snprintf(text, sizeof(text), "etcd's database is full (NOSPACE): compact it, defragment it, and disarm the alarm");
	}
	else if (what->code == ZKL_ETCD_CODE_DENIED)
	{
		cause = ZKL_TROUBLE_PERMISSION;
		snprintf(text, sizeof(text), "etcd does not permit writing below zklock.root: %.150s", what->text);
	}
	else
		snprintf(text, sizeof(text), "etcd: %.200s", what->text);
	if (conn->served)
		etcd_trouble(conn->reporter, ZKL_TROUBLE_CONNECTION, "");
	etcd_trouble_for(conn->reporter, cause, text, REFUSAL_SHOWN);
}

/* ------------------------------------------------------------------------
 * The start of a connection
 * ------------------------------------------------------------------------
 */

/* The member takes calls, and knows us. */
static void
connected(Connection *conn, ZklTime now)
{
	conn->link = LINK_CONNECTED;
	conn->failing_since = 0;
	conn->silent_since = now;
	conn->connection++;
	etcd_trouble(conn->reporter, ZKL_TROUBLE_LOOKUP, "");
	conn->notify(conn->owner, LINK_EVENT_CONNECTED, now);
}

static void
authenticate(Connection *conn, ZklTime now)
{
	conn->link = LINK_AUTHENTICATING;
	if (conn->target->credentials_file[0] == '\0')
		connected(conn, now);
	else
		etcd_login(conn, now);
}

/* The connection is ready: ask the member for its cluster, unless there is no choice. */
static void
identify(Connection *conn, ZklTime now)
{
	conn->link = LINK_IDENTIFYING;
	if (conn->only_address)
	{
		etcd_survey_skip(conn);
		authenticate(conn, now);
	}
	else if (!etcd_survey_ask(conn, conn->channel))
		snprintf(conn->leaving, sizeof(conn->leaving), GOODBYE);
}

static void
on_identity(Connection *conn, const ZklEtcdHeard *heard, ZklTime now)
{
	uint64_t	cluster = etcd_survey_read(conn, heard);

	if (conn->member_cluster != 0)
		return;
	zkl_etcd_channel_stream_cancel(conn->channel);
	if (cluster != 0)
		etcd_survey_identified(conn, cluster, now);
	else if (conn->leaving[0] == '\0')
		snprintf(conn->leaving, sizeof(conn->leaving), "%s",
				 heard->text[0] != '\0' ? heard->text : "the server does not report its cluster ID");
}

/* Use a member of the chosen cluster, and leave any other. The choice can change at any time. */
static void
check_cluster(Connection *conn, ZklTime now)
{
	if (conn->member_cluster == 0 || conn->leaving[0] != '\0')
		return;
	switch (etcd_choice_verdict(conn))
	{
		case VERDICT_USE:
			if (conn->link == LINK_IDENTIFYING)
				authenticate(conn, now);
			break;
		case VERDICT_WAIT:
			break;
		case VERDICT_NO_CLUSTER:
			/* a new connection waits here while surveys are repeated */
			if (conn->link != LINK_IDENTIFYING)
				lose_member(conn, conn->choice->diverged ? MEMBERS_DIVERGED : SEVERAL_CLUSTERS, now);
			break;
		case VERDICT_STRAY:
			lose_member(conn, "the member belongs to another etcd cluster", now);
			break;
		case VERDICT_DIVERGED:
			lose_member(conn, "the member has diverged from the majority", now);
			break;
	}
}

/* A login has succeeded: send the calls that have waited for it. */
void
etcd_logged_in(Connection *conn, ZklTime now)
{
	Request    *unsent = conn->unsent;

	conn->notify(conn->owner, LINK_EVENT_LOGGED_IN, now);
	conn->silent_since = now;
	conn->unsent = NULL;
	if (conn->link == LINK_AUTHENTICATING)
		connected(conn, now);
	while (unsent != NULL)
	{
		Request    *again = unsent;

		unsent = again->next;
		hand_over(conn, again, now);
	}
}
