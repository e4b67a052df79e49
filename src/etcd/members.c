/*-------------------------------------------------------------------------
 *
 * members.c
 *	  Connections to one member of the cluster at a time; calls, and their answers.
 *
 * Two connections: one for calls, one for watches. A member that does not answer for T/4,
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

#include "etcd/survey.h"

#define TXN				"/etcdserverpb.KV/Txn"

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

static void open_channel(Etcd *etcd, ZklTime now);
static void lose_member(Etcd *etcd, const char *why, ZklTime now);
static void answer(Etcd *etcd, Call *call, const Answer *what, ZklTime now);
static void identify(Etcd *etcd, ZklTime now);
static void on_identity(Etcd *etcd, const ZklEtcdHeard *heard, ZklTime now);
static void check_cluster(Etcd *etcd, ZklTime now);

/* One for the process: it stays the same for ever. */
int
etcd_epoll(void)
{
	static int	epoll = -1;

	if (epoll < 0)
		epoll = epoll_create1(EPOLL_CLOEXEC);
	return epoll;
}

static ZklTime
stall(const Etcd *etcd)
{
	return zkl_etcd_lease_stall(etcd->lease.timeout);
}

/* ------------------------------------------------------------------------
 * Getting to a member, and from it to the next
 * ------------------------------------------------------------------------
 */

/* Of a name that stands for several, another one in each round. */
static void
choose_address(Etcd *etcd, const ZklResolved *resolved)
{
	const char *addresses = resolved->addresses;
	int			n = 1;
	int			which;

	for (const char *p = addresses; *p != '\0'; p++)
		n += *p == ',';
	etcd->only_address = n == 1 && !resolved->saved && zkl_hosts_members(etcd->hosts) == 1;
	which = etcd->attempts / zkl_hosts_members(etcd->hosts) % n;
	while (which-- > 0)
		addresses += strcspn(addresses, ",") + 1;
	snprintf(etcd->address, sizeof(etcd->address), "%.*s", (int) strcspn(addresses, ","), addresses);
}

/* Write an entry of zklock.hosts as host:port. */
void
etcd_member_name(const Etcd *etcd, int member, char *name, size_t size)
{
	ZklHostPort entry;

	zkl_hosts_member(etcd->hosts, member, &entry);
	snprintf(name, size, strchr(entry.host, ':') != NULL ? "[%s]:%s" : "%s:%s", entry.host, entry.port);
}

/* Start to look up the names of all members, so that slow lookups overlap. */
void
etcd_look_up_members(Etcd *etcd, ZklTime now)
{
	char		name[MEMBER_NAME_SIZE];

	for (int i = 0; i < zkl_hosts_members(etcd->hosts); i++)
	{
		etcd_member_name(etcd, i, name, sizeof(name));
		zkl_resolve_start(name, &etcd->survivor->addresses, now);
	}
}

/* Get what is known of the addresses of an entry of zklock.hosts. */
void
etcd_member_addresses(Etcd *etcd, int member, ZklTime now, ZklResolved *resolved)
{
	char		name[MEMBER_NAME_SIZE];

	etcd_member_name(etcd, member, name, sizeof(name));
	zkl_resolve_result(name, &etcd->survivor->addresses, now, resolved);
}

/* Begin to connect when an address of the member is known. */
static void
look_up(Etcd *etcd, ZklTime now)
{
	char		name[MEMBER_NAME_SIZE];
	ZklResolved resolved;

	if (now < etcd->retry_at)
		return;
	if (!etcd->resolving)
	{
		etcd_member_name(etcd, etcd->member, name, sizeof(name));
		snprintf(etcd->server, sizeof(etcd->server), "%.*s", (int) sizeof(etcd->server) - 1, name);
		zkl_resolve_start(name, &etcd->survivor->addresses, now);
		etcd->resolving = true;
		etcd->opened_at = now;
	}
	etcd_member_addresses(etcd, etcd->member, now, &resolved);
	if (resolved.wait && now - etcd->opened_at < stall(etcd))
		return;
	if (resolved.addresses[0] != '\0')
	{
		/* if the connection fails, its address may be out of date */
		if (resolved.error != NULL)
			etcd_trouble_for(etcd, ZKL_TROUBLE_LOOKUP, resolved.error, etcd->lease.timeout);
		if (resolved.error != NULL && zkl_cause_is_new(&etcd->causes, resolved.error, now))
			etcd_log(etcd, "The worker uses the last known addresses.", "zklock: %s", resolved.error);
		choose_address(etcd, &resolved);
		open_channel(etcd, now);
	}
	else if (resolved.error != NULL)
		lose_member(etcd, resolved.error, now);
	/* the lookup goes on; a session has no time to wait for it */
	else if (etcd->began || now - etcd->opened_at >= stall(etcd))
		lose_member(etcd, "could not resolve the name: no answer from the name servers yet", now);
}

/* Start to connect to an address of this entry of zklock.hosts. Returns NULL, with "error", on failure. */
ZklEtcdChannel *
etcd_open_channel(Etcd *etcd, int member, const char *address, char *error, size_t size)
{
	ZklEtcdTlsFiles files = {etcd->files[0], etcd->files[1], etcd->files[2]};
	bool		tls = zkl_hosts_scheme(etcd->hosts, NULL) == ZKL_SCHEME_ETCDS;
	ZklHostPort entry;

	zkl_hosts_member(etcd->hosts, member, &entry);
	return zkl_etcd_channel_open(etcd_epoll(), address, entry.host, tls ? &files : NULL,
								 etcd->target.host->fail, error, size);
}

static void
open_channel(Etcd *etcd, ZklTime now)
{
	char		error[ZKL_ETCD_TEXT_SIZE];

	etcd->resolving = false;
	etcd->opened_at = now;
	etcd->channel = etcd_open_channel(etcd, etcd->member, etcd->address, error, sizeof(error));
	if (etcd->channel == NULL)
		lose_member(etcd, error, now);
	else
		etcd->link = LINK_CONNECTING;
}

/* All calls that wait for a token, or were not taken, are answered: nobody has seen them. */
static void
answer_unsent(Etcd *etcd, const char *text, ZklTime now)
{
	Answer		what = {.outcome = ZKL_ETCD_NOT_EXECUTED, .code = ZKL_ETCD_CODE_NONE, .text = text};

	while (etcd->unsent != NULL)
	{
		Call	   *call = etcd->unsent;

		etcd->unsent = call->next;
		answer(etcd, call, &what, now);
	}
}

/* What the channel has heard. */
static void
take_heard(Etcd *etcd, ZklTime now)
{
	ZklEtcdHeard heard;

	while (etcd->channel != NULL && zkl_etcd_channel_next(etcd->channel, &heard))
	{
		Answer		what = {
			.outcome = heard.outcome, .code = heard.code, .text = heard.text,
			.bytes = heard.bytes, .len = heard.len
		};

		switch (heard.kind)
		{
			case ZKL_ETCD_HEARD_READY:
				identify(etcd, now);
				break;
			case ZKL_ETCD_HEARD_ANSWER:
				assert(etcd->in_flight > 0);
				etcd->in_flight--;
				answer(etcd, heard.cookie, &what, now);
				break;
			case ZKL_ETCD_HEARD_DRAINING:
				if (etcd->link == LINK_CONNECTED)
				{
					etcd->link = LINK_LEAVING;
					etcd->leaving_since = now;
				}
				else
					snprintf(etcd->leaving, sizeof(etcd->leaving), GOODBYE);
				break;
			case ZKL_ETCD_HEARD_BROKEN:
				snprintf(etcd->leaving, sizeof(etcd->leaving), "%s", heard.text);
				break;
			case ZKL_ETCD_HEARD_MESSAGE:
			case ZKL_ETCD_HEARD_END:
				on_identity(etcd, &heard, now);
				break;
		}
	}
}

/*
 * Leave the member for the next one. Whatever was under way is unknown, and is answered so
 * before the machines hear that the connection is gone.
 */
static void
lose_member(Etcd *etcd, const char *why, ZklTime now)
{
	bool		was_connected = etcd->link == LINK_CONNECTED || etcd->link == LINK_LEAVING;
	bool		had_served = etcd->served;
	ZklTrouble	cause = etcd->leaving_cause;
	char		text[ZKL_TROUBLE_SIZE];

	snprintf(text, sizeof(text), "%.60s: %.180s", etcd->server, why);
	if (etcd->channel != NULL)
	{
		zkl_etcd_channel_break(etcd->channel, why);
		take_heard(etcd, now);
		zkl_etcd_channel_free(etcd->channel);
		etcd->channel = NULL;
	}
	etcd->link = LINK_NONE;
	answer_unsent(etcd, why, now);
	etcd->leaving[0] = '\0';
	etcd->leaving_cause = ZKL_TROUBLE_CONNECTION;
	assert(etcd->in_flight == 0);
	etcd_watch_stream_close(etcd);
	etcd->watch_failures = 0;
	etcd_trouble(etcd, ZKL_TROUBLE_WATCHES, "");
	etcd->resolving = false;
	etcd->failing_since = 0;
	etcd->authenticating = false;
	etcd->member_cluster = 0;
	etcd->served = false;
	if (had_served)
		etcd_log(etcd, NULL, "zklock: connection to etcd lost: %s", text);
	if (was_connected)
	{
		etcd_questions_disconnected(etcd);
		etcd_session_disconnected(etcd, now);
	}
	if (cause != ZKL_TROUBLE_CONNECTION)
	{
		etcd_trouble(etcd, ZKL_TROUBLE_CONNECTION, "");
		etcd_trouble(etcd, cause, text);
	}
	/* one that is lost while the lease lasts is nobody's trouble yet */
	else if (!had_served || etcd->lease.deadline <= now)
		etcd_trouble(etcd, ZKL_TROUBLE_CONNECTION, text);

	etcd->member = (etcd->member + 1) % zkl_hosts_members(etcd->hosts);
	etcd->attempts++;
	/* a wrong password has asked for a longer pause */
	etcd->retry_at = Max(etcd->retry_at, now + ATTEMPT_PERIOD);
	if (etcd->attempts % zkl_hosts_members(etcd->hosts) == 0)
		etcd->retry_at = Max(etcd->retry_at, etcd->opened_at + ROUND_PERIOD);
	/* the address is no part of the cause */
	if (!had_served && zkl_cause_is_new(&etcd->causes, why, now))
		etcd_log(etcd, NULL, "zklock: no connection to etcd: %s", text);
}

void
etcd_next_member(Etcd *etcd, const char *why, ZklTime now)
{
	if (etcd->link != LINK_NONE)
		lose_member(etcd, why, now);
	else
		etcd->resolving = false;
}

/* Until when must it answer a step of the lease's, and what was written, whatever else it answers? */
static ZklTime
must_answer_until(const Etcd *etcd)
{
	ZklTime		until = etcd_writes_until(etcd);

	if (etcd->lease.step.kind != ZKL_ETCD_NONE)
		until = Min(until, etcd->lease.sent + stall(etcd));
	/* the time of a call that has waited for a login starts again */
	return Max(until, etcd->login_answered + stall(etcd));
}

/* The member has named its cluster, and the survey has to say whether that is the one to use. */
static bool
waits_for_survey(const Etcd *etcd)
{
	return etcd->link == LINK_IDENTIFYING && etcd->member_cluster != 0;
}

/* Is the member of no use any more? Then say why. */
static bool
is_useless(const Etcd *etcd, ZklTime now, char why[ZKL_ETCD_TEXT_SIZE])
{
	if (etcd->leaving[0] != '\0')
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "%s", etcd->leaving);
	else if (etcd->link == LINK_LEAVING)
	{
		if (etcd->in_flight > 0 && now - etcd->leaving_since < stall(etcd))
			return false;
		snprintf(why, ZKL_ETCD_TEXT_SIZE, GOODBYE);
	}
	else if (waits_for_survey(etcd))
		return false;
	else if (etcd->authenticating)
	{
		if (now < etcd_login_until(etcd))
			return false;
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no answer to a login within %ld ms; the member is overloaded, or " NO_QUORUM,
				 (long) ((now - etcd->login_sent) / 1000));
	}
	else if (etcd->link != LINK_CONNECTED && now - etcd->opened_at >= stall(etcd))
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no connection within %ld ms",
				 (long) ((now - etcd->opened_at) / 1000));
	else if (etcd->link == LINK_CONNECTED && !etcd->served && now >= must_answer_until(etcd))
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "the member accepts connections but does not answer; " NO_QUORUM);
	else if (etcd->in_flight > 0 && now - etcd->silent_since >= stall(etcd))
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no answer from etcd for %ld ms, trying the next server",
				 (long) ((now - etcd->silent_since) / 1000));
	else if (etcd->link == LINK_CONNECTED && now >= must_answer_until(etcd))
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "no answer to a heartbeat or a write in time, trying the next server");
	else if (etcd->failing_since != 0 && now - etcd->failing_since >= stall(etcd))
		snprintf(why, ZKL_ETCD_TEXT_SIZE, "%s", etcd->failure);
	else
		return false;
	return true;
}

/* What is due for the connection; called all the time. */
void
etcd_connection_advance(Etcd *etcd, ZklTime now)
{
	char		why[ZKL_ETCD_TEXT_SIZE];

	etcd_choice_advance(etcd, now);
	check_cluster(etcd, now);
	if (etcd->link != LINK_NONE && is_useless(etcd, now, why))
		lose_member(etcd, why, now);
	if (etcd->link == LINK_NONE)
		look_up(etcd, now);
	if (etcd->link == LINK_CONNECTED && !etcd->authenticating)
		etcd_watch_stream_advance(etcd, now);
}

/* When does it want to be called again? */
ZklTime
etcd_connection_next(const Etcd *etcd, ZklTime now)
{
	ZklTime		at = Min(now + ZKL_MS(1000), etcd_choice_next(etcd, now));

	/* what waits for a token waits for an answer */
	if (etcd->leaving[0] != '\0' || (etcd->unsent != NULL && !etcd->authenticating))
		return now;
	if (etcd->link == LINK_LEAVING)
		return etcd->in_flight > 0 ? etcd->leaving_since + stall(etcd) : now;
	if (etcd->link == LINK_NONE)
		return Min(at, Max(etcd->retry_at, now + ZKL_MS(etcd->resolving ? 5 : 0)));
	if (waits_for_survey(etcd))
		return at;
	if (etcd->authenticating)
		return Min(at, etcd_login_until(etcd));
	if (etcd->link != LINK_CONNECTED)
		at = Min(at, etcd->opened_at + stall(etcd));
	if (etcd->in_flight > 0)
		at = Min(at, etcd->silent_since + stall(etcd));
	if (etcd->link == LINK_CONNECTED)
		at = Min(at, must_answer_until(etcd));
	if (etcd->failing_since != 0)
		at = Min(at, etcd->failing_since + stall(etcd));
	if (etcd->link == LINK_CONNECTED)
		at = Min(at, etcd_watch_stream_next(etcd));
	return at;
}

/* ------------------------------------------------------------------------
 * Bytes in and out
 * ------------------------------------------------------------------------
 */

void
etcd_receive(Etcd *etcd)
{
	ZklTime		now;

	/*
	 * the time is taken when all is here: an answer must not seem to be older
	 * than it is
	 */
	if (etcd->channel != NULL)
		zkl_etcd_channel_receive(etcd->channel);
	now = zkl_now();
	if (etcd->channel != NULL)
		take_heard(etcd, now);
	etcd_watch_stream_receive(etcd, now);
	etcd_survey_receive(etcd, etcd->chooser.survey);
	if (etcd->unsent != NULL && !etcd->authenticating)
		answer_unsent(etcd, "could not send the request on the connection", now);
}

void
etcd_connection_flush(Etcd *etcd)
{
	if (etcd->channel != NULL)
		zkl_etcd_channel_flush(etcd->channel);
	if (etcd->watch_channel != NULL)
		zkl_etcd_channel_flush(etcd->watch_channel);
}

/* ------------------------------------------------------------------------
 * Calls
 * ------------------------------------------------------------------------
 */

Call *
etcd_call_new(Etcd *etcd, Answered answered)
{
	Call	   *call = etcd_alloc(etcd, sizeof(Call));

	call->answered = answered;
	return call;
}

void
etcd_call_free(Call *call)
{
	/* it may hold a password */
	if (call->bytes != NULL)
		explicit_bzero(call->bytes, call->len);
	free(call->bytes);
	free(call);
}

static void
put_back(Etcd *etcd, Call *call)
{
	call->next = etcd->unsent;
	etcd->unsent = call;
}

/* Give it to the channel. One that does not take it will have been answered by run(). */
static void
hand_over(Etcd *etcd, Call *call, ZklTime now)
{
	if (etcd->channel == NULL ||
		!zkl_etcd_channel_call(etcd->channel, call->method, call->bytes, call->len, call))
	{
		/* 2^30 calls are all that a connection of HTTP/2 has numbers for */
		if (etcd->channel != NULL && zkl_etcd_channel_state(etcd->channel) == ZKL_ETCD_CHANNEL_READY)
			snprintf(etcd->leaving, sizeof(etcd->leaving), "the connection accepts no more requests");
		put_back(etcd, call);
		return;
	}
	call->login = etcd->logins;
	if (etcd->in_flight++ == 0)
		etcd->silent_since = now;
	etcd->requests++;
}

/* It is answered once, later: never in here. */
void
etcd_call(Etcd *etcd, Call *call, const char *method, const ProtobufCMessage * request, ZklTime now)
{
	call->method = method;
	call->len = protobuf_c_message_get_packed_size(request);
	call->bytes = etcd_alloc(etcd, call->len + 1);
	protobuf_c_message_pack(request, call->bytes);
	call->sent = now;
	call->floor = etcd->lease.revision;
	call->term = etcd->lease.term;
	etcd_arena_reset(&etcd->arena);
	if (etcd->authenticating)
		put_back(etcd, call);
	else
		hand_over(etcd, call, now);
}

void
etcd_call_txn(Etcd *etcd, Call *call, const EtcdTxn *txn, ZklTime now)
{
	etcd_call(etcd, call, TXN, &txn->base, now);
}

/*
 * How well is the member? One that says for long that it cannot is as good as none. A member
 * that is cut off from its cluster goes on answering what it can answer alone.
 */
static void
note_health(Etcd *etcd, const Call *call, const Answer *what, ZklTime now)
{
	bool		answered = what->outcome == ZKL_ETCD_DONE ||
		(etcd_was_refused(what) && what->code != ZKL_ETCD_CODE_NONE);

	/* also a server that is not etcd */
	bool		cannot = what->outcome == ZKL_ETCD_UNKNOWN ||
		what->code == ZKL_ETCD_CODE_PRECONDITION || what->code == ZKL_ETCD_CODE_UNIMPLEMENTED;

	if (zkl_etcd_wrong_member(what->code, what->text))
		snprintf(etcd->leaving, sizeof(etcd->leaving), "%s", what->text);
	if (call->local)
		return;
	if (answered)
		etcd->silent_since = now;
	if (!call->of_lease)
		return;
	if (answered && !cannot)
	{
		etcd->failing_since = 0;
		etcd->served = true;
	}
	if (what->outcome == ZKL_ETCD_DONE)
		etcd->attempts = 0;
	if (cannot && etcd->failing_since == 0)
	{
		etcd->failing_since = now;
		snprintf(etcd->failure, sizeof(etcd->failure), "%s", what->text);
	}
}

static void
answer(Etcd *etcd, Call *call, const Answer *what, ZklTime now)
{
	note_health(etcd, call, what, now);
	if (etcd->link == LINK_CONNECTED && etcd_login_may_help(etcd, call, what))
	{
		call->logins++;
		/* a login may have ended while the call was in flight */
		if (call->login != etcd->logins && !etcd->authenticating)
			hand_over(etcd, call, now);
		else
		{
			put_back(etcd, call);
			etcd_login(etcd, now);
		}
		return;
	}
	call->answered(etcd, call, what, now);
	etcd_arena_reset(&etcd->arena);
	etcd_call_free(call);
}

/* etcd has said no: what does whoever looks after it have to know? */
void
etcd_say_refused(Etcd *etcd, const Answer *what)
{
	char		text[ZKL_TROUBLE_SIZE];
	ZklTrouble	cause = ZKL_TROUBLE_REFUSED;

	if (what->code == ZKL_ETCD_CODE_NONE || zkl_etcd_wrong_member(what->code, what->text))
		return;
	if (zkl_etcd_wants_token(what->code, what->text) && etcd->target.credentials_file[0] == '\0')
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
	if (etcd->served)
		etcd_trouble(etcd, ZKL_TROUBLE_CONNECTION, "");
	etcd_trouble_for(etcd, cause, text, REFUSAL_SHOWN);
}

/* ------------------------------------------------------------------------
 * The start of a connection
 * ------------------------------------------------------------------------
 */

/* The member takes calls, and knows us. */
static void
connected(Etcd *etcd, ZklTime now)
{
	etcd->link = LINK_CONNECTED;
	etcd->failing_since = 0;
	etcd->silent_since = now;
	etcd->watch_retry_at = now;
	etcd_trouble(etcd, ZKL_TROUBLE_LOOKUP, "");
	etcd_session_connected(etcd);
}

static void
authenticate(Etcd *etcd, ZklTime now)
{
	etcd->link = LINK_AUTHENTICATING;
	if (etcd->target.credentials_file[0] == '\0')
		connected(etcd, now);
	else
		etcd_login(etcd, now);
}

/* The connection is ready: ask the member for its cluster, unless there is no choice. */
static void
identify(Etcd *etcd, ZklTime now)
{
	etcd->link = LINK_IDENTIFYING;
	if (etcd->only_address)
	{
		etcd_survey_skip(etcd);
		authenticate(etcd, now);
	}
	else if (!etcd_survey_ask(etcd, etcd->channel))
		snprintf(etcd->leaving, sizeof(etcd->leaving), GOODBYE);
}

static void
on_identity(Etcd *etcd, const ZklEtcdHeard *heard, ZklTime now)
{
	uint64_t	cluster = etcd_survey_read(etcd, heard);

	if (etcd->member_cluster != 0)
		return;
	zkl_etcd_channel_stream_cancel(etcd->channel);
	if (cluster != 0)
		etcd_survey_identified(etcd, cluster, now);
	else if (etcd->leaving[0] == '\0')
		snprintf(etcd->leaving, sizeof(etcd->leaving), "%s",
				 heard->text[0] != '\0' ? heard->text : "the server does not report its cluster ID");
}

/* Use a member of the chosen cluster, and leave any other. The choice can change at any time. */
static void
check_cluster(Etcd *etcd, ZklTime now)
{
	if (etcd->member_cluster == 0 || etcd->leaving[0] != '\0')
		return;
	switch (etcd_choice_verdict(etcd))
	{
		case VERDICT_USE:
			if (etcd->link == LINK_IDENTIFYING)
				authenticate(etcd, now);
			break;
		case VERDICT_WAIT:
			break;
		case VERDICT_NO_CLUSTER:
			/* a new connection waits here while surveys are repeated */
			if (etcd->link != LINK_IDENTIFYING)
				lose_member(etcd, SEVERAL_CLUSTERS, now);
			break;
		case VERDICT_STRAY:
			lose_member(etcd, "the member belongs to another etcd cluster", now);
			break;
	}
}

/* A login has succeeded: send the calls that have waited for it. */
void
etcd_logged_in(Etcd *etcd, ZklTime now)
{
	Call	   *unsent = etcd->unsent;

	/* a stream keeps the token that it began with */
	etcd_watch_stream_close(etcd);
	etcd->watch_retry_at = now;
	etcd->silent_since = now;
	etcd->unsent = NULL;
	if (etcd->link == LINK_AUTHENTICATING)
		connected(etcd, now);
	while (unsent != NULL)
	{
		Call	   *again = unsent;

		unsent = again->next;
		hand_over(etcd, again, now);
	}
}
