/*-------------------------------------------------------------------------
 *
 * survey.c
 *	  The cluster that the members in zklock.hosts belong to.
 *
 * The list may name members of different clusters, for example etcds that were each started
 * alone. A survey asks every address of every member for its cluster id, in parallel and for at
 * most T/4, and majority.c decides. No session begins before that. members.c asks the same
 * question on each new connection, and leaves a member of any other cluster.
 *
 * A survey decides anew at the start, after a reload and after the end of a session. When the
 * worker meets a member of another cluster, a survey checks whether that one has the majority
 * now, as it has after a rebuild. A list that stands for a single address needs no survey.
 *
 * The question is a request for a watch. Its answer has the cluster id even if the watch is
 * refused, so it needs no login and no leader. Status and MemberList need a login in newer
 * versions. A learner refuses the stream, and has no vote.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "etcd/internal.h"
#include "etcd/majority.h"

/* Of one host name, at most so many addresses are asked. */
#define ADDRESSES_MAX	16

/* The resolver has no descriptor to wait for. */
#define RESOLVE_PERIOD	ZKL_MS(5)

/* One member of zklock.hosts. */
typedef struct Listed
{
	ZklResolution *resolution;	/* NULL when it has ended */
	int			n;				/* addresses */
	char		addresses[ADDRESSES_MAX][ZKL_SERVER_SIZE];
	ZklEtcdChannel *channels[ADDRESSES_MAX];	/* NULL unless the vote is
												 * pending */
	ZklEtcdVote votes[ADDRESSES_MAX];
} Listed;

struct Survey
{
	SurveyReason reason;
	ZklTime		until;
	bool		decided;		/* the remaining answers are only for the log */
	int			n;
	Listed		members[];
};

/* ------------------------------------------------------------------------
 * The question
 * ------------------------------------------------------------------------
 */

/* Ask the member on a channel that is ready. Returns false if the channel does not take the request. */
bool
etcd_survey_ask(Etcd *etcd, ZklEtcdChannel *channel)
{
	Zklock__Etcd__WatchRequest request = ZKLOCK__ETCD__WATCH_REQUEST__INIT;
	Zklock__Etcd__WatchCreateRequest create = ZKLOCK__ETCD__WATCH_CREATE_REQUEST__INIT;
	char		key[KEY_SIZE];
	uint8_t    *bytes;

	etcd_prefix(etcd, "", key);
	create.key = etcd_bytes(&etcd->arena, key);
	request.request_union_case = ZKLOCK__ETCD__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
	request.create_request = &create;
	bytes = etcd_arena_alloc(&etcd->arena, zklock__etcd__watch_request__get_packed_size(&request));
	return zkl_etcd_channel_local_stream(channel, WATCH_METHOD) &&
		zkl_etcd_channel_stream_send(channel, bytes, zklock__etcd__watch_request__pack(&request, bytes));
}

/* Returns the cluster id in the answer to etcd_survey_ask(), or 0 if "heard" is no such answer. */
uint64_t
etcd_survey_read(Etcd *etcd, const ZklEtcdHeard *heard)
{
	Zklock__Etcd__WatchResponse *response = NULL;

	if (heard->kind == ZKL_ETCD_HEARD_MESSAGE)
		response = zklock__etcd__watch_response__unpack(&etcd->arena.allocator, heard->len, heard->bytes);
	return response != NULL && response->header != NULL ? response->header->cluster_id : 0;
}

/* ------------------------------------------------------------------------
 * Collecting the answers
 * ------------------------------------------------------------------------
 */

/* The k-th address has answered with this cluster id; 0 = it will not answer. */
static void
record_vote(Listed *member, int k, uint64_t cluster)
{
	zkl_etcd_channel_free(member->channels[k]);
	member->channels[k] = NULL;
	member->votes[k].kind = cluster != 0 ? ZKL_ETCD_VOTE_CLUSTER : ZKL_ETCD_VOTE_SILENT;
	member->votes[k].cluster = cluster;
}

static void
stop_waiting(Listed *member)
{
	if (member->resolution != NULL)
		zkl_resolve_free(member->resolution);
	member->resolution = NULL;
	for (int k = 0; k < member->n; k++)
		if (member->channels[k] != NULL)
			record_vote(member, k, 0);
}

static void
end_survey(Etcd *etcd)
{
	for (int i = 0; etcd->survey != NULL && i < etcd->survey->n; i++)
		stop_waiting(&etcd->survey->members[i]);
	free(etcd->survey);
	etcd->survey = NULL;
}

static void
start_survey(Etcd *etcd, ZklTime now)
{
	int			n = zkl_hosts_members(etcd->hosts);
	Survey	   *survey = etcd_alloc(etcd, sizeof(Survey) + n * sizeof(Listed));
	char		name[ZKL_HOST_SIZE + ZKL_PORT_SIZE + 4];

	survey->reason = etcd->survey_wanted;
	survey->until = now + zkl_etcd_lease_stall(etcd->lease.timeout);
	survey->n = n;
	for (int i = 0; i < n; i++)
	{
		etcd_member_name(etcd, i, name, sizeof(name));
		survey->members[i].resolution = zkl_resolve_start(name);
	}
	etcd->survey = survey;
	etcd->survey_wanted = SURVEY_NONE;
	etcd->survey_at = now + RETRY_PERIOD;
}

/* If the name of the i-th member has been resolved, connect to its addresses. */
static void
connect_if_resolved(Etcd *etcd, int i)
{
	Listed	   *member = &etcd->survey->members[i];
	const char *list;
	const char *resolve_error;
	char		error[ZKL_ETCD_TEXT_SIZE];

	if (member->resolution == NULL || !zkl_resolve_done(member->resolution, &list, &resolve_error))
		return;
	while (list != NULL && *list != '\0' && member->n < ADDRESSES_MAX)
	{
		int			k = member->n;
		size_t		len = strcspn(list, ",");

		snprintf(member->addresses[k], ZKL_SERVER_SIZE, "%.*s", (int) len, list);
		list += len + (list[len] == ',');
		/* the resolver repeats the first address to make their number odd */
		if (k > 0 && strcmp(member->addresses[k], member->addresses[0]) == 0)
			continue;
		member->n++;
		member->channels[k] = etcd_open_channel(etcd, i, member->addresses[k], error, sizeof(error));
		if (member->channels[k] == NULL)
			record_vote(member, k, 0);
	}
	zkl_resolve_free(member->resolution);
	member->resolution = NULL;
}

static void
receive_from(Etcd *etcd, Listed *member, int k)
{
	ZklEtcdHeard heard;

	zkl_etcd_channel_receive(member->channels[k]);
	while (zkl_etcd_channel_next(member->channels[k], &heard))
	{
		if (heard.kind != ZKL_ETCD_HEARD_READY || !etcd_survey_ask(etcd, member->channels[k]))
		{
			record_vote(member, k, etcd_survey_read(etcd, &heard));
			return;
		}
		zkl_etcd_channel_flush(member->channels[k]);
	}
}

/* Process what has arrived on the survey's connections. */
void
etcd_survey_receive(Etcd *etcd)
{
	for (int i = 0; etcd->survey != NULL && i < etcd->survey->n; i++)
		for (int k = 0; k < etcd->survey->members[i].n; k++)
			if (etcd->survey->members[i].channels[k] != NULL)
				receive_from(etcd, &etcd->survey->members[i], k);
}

/* ------------------------------------------------------------------------
 * The decision
 * ------------------------------------------------------------------------
 */

/* List the addresses that have answered with a cluster other than "except". Returns their number. */
static int
list_answers(const Survey *survey, uint64_t except, char *text, size_t size)
{
	int			n = 0;

	text[0] = '\0';
	for (int i = 0; i < survey->n; i++)
	{
		const Listed *member = &survey->members[i];

		for (int k = 0; k < member->n; k++)
			if (member->votes[k].kind == ZKL_ETCD_VOTE_CLUSTER && member->votes[k].cluster != except)
				snprintf(text + strlen(text), size - strlen(text), "%s%s is in %" PRIx64,
						 n++ > 0 ? ", " : "", member->addresses[k], member->votes[k].cluster);
	}
	return n;
}

static void
report(Etcd *etcd, const char *message, const char *answers, ZklTime now)
{
	char		detail[1100];

	snprintf(detail, sizeof(detail), "By cluster ID, %s.", answers);
	if (zkl_cause_is_new(&etcd->survey_causes, message, now))
		etcd->target.host->log(ZKL_LOG_LOG, message, detail,
							   "List the members of one cluster only, and reload the configuration.");
}

static void
decide(Etcd *etcd, ZklEtcdVote result, ZklTime now)
{
	char		answers[1024];

	etcd->survey->decided = true;
	if (result.kind == ZKL_ETCD_VOTE_CLUSTER)
	{
		etcd->cluster = result.cluster;
		etcd->conflict[0] = '\0';
		etcd_trouble(etcd, ZKL_TROUBLE_CLUSTERS, "");
		return;
	}
	etcd->survey_wanted = SURVEY_ANEW;
	if (result.kind == ZKL_ETCD_VOTE_SILENT)
	{
		/* a session keeps its cluster until there are answers */
		if (!etcd->began)
			etcd_next_member(etcd, "no member reported its cluster ID in time", now);
		return;
	}
	etcd->cluster = 0;
	(void) list_answers(etcd->survey, 0, answers, sizeof(answers));
	snprintf(etcd->conflict, sizeof(etcd->conflict),
			 "zklock.hosts names members of different etcd clusters, and none has a majority: %.170s", answers);
	etcd_trouble_for(etcd, ZKL_TROUBLE_CLUSTERS, etcd->conflict, etcd->lease.timeout + RETRY_PERIOD);
	report(etcd, "zklock: no lock is granted, because zklock.hosts names members of different etcd clusters and none has a majority",
		   answers, now);
}

/* A survey needs a member that answers; until there is one, members.c reports what is wrong. */
static bool
may_start(const Etcd *etcd)
{
	return etcd->survey == NULL && etcd->survey_wanted != SURVEY_NONE &&
		(etcd->member_cluster != 0 || etcd->survey_wanted == SURVEY_CHECK);
}

/* Start a survey that is wanted, and decide as soon as the answers allow it. */
void
etcd_survey_advance(Etcd *etcd, ZklTime now)
{
	ZklEtcdVote votes[ZKL_ETCD_MEMBERS_MAX] = {0};
	ZklEtcdVote result;
	Survey	   *survey;
	bool		complete = true;
	char		strays[1024];

	if (may_start(etcd) && now >= etcd->survey_at)
		start_survey(etcd, now);
	survey = etcd->survey;
	if (survey == NULL)
		return;
	for (int i = 0; i < survey->n; i++)
	{
		Listed	   *member = &survey->members[i];

		connect_if_resolved(etcd, i);
		if (now >= survey->until)
			stop_waiting(member);
		if (member->resolution == NULL)
			votes[i] = zkl_etcd_majority(member->votes, member->n, 0);
		complete &= member->resolution == NULL;
		for (int k = 0; k < member->n; k++)
			complete &= member->channels[k] == NULL;
	}
	result = zkl_etcd_majority(votes, survey->n, survey->reason == SURVEY_CHECK ? etcd->cluster : 0);
	if (!survey->decided && result.kind != ZKL_ETCD_VOTE_PENDING)
		decide(etcd, result, now);
	if (!complete)
		return;
	if (etcd->cluster != 0 && list_answers(survey, etcd->cluster, strays, sizeof(strays)) > 0)
		report(etcd, "zklock: zklock.hosts names members of another etcd cluster, which are not used", strays, now);
	end_survey(etcd);
}

/* Returns when etcd_survey_advance() has something to do, unless an answer arrives earlier. */
ZklTime
etcd_survey_next(const Etcd *etcd, ZklTime now)
{
	if (etcd->survey == NULL)
		return may_start(etcd) ? etcd->survey_at : INT64_MAX;
	for (int i = 0; i < etcd->survey->n; i++)
		if (etcd->survey->members[i].resolution != NULL)
			return now + RESOLVE_PERIOD;
	return etcd->survey->until;
}

/* Ask for a survey. With SURVEY_ANEW, the answers to one in progress are discarded. */
void
etcd_survey_want(Etcd *etcd, SurveyReason reason)
{
	if (reason == SURVEY_ANEW)
	{
		end_survey(etcd);
		etcd->survey_at = 0;
	}
	if (reason > etcd->survey_wanted)
		etcd->survey_wanted = reason;
}

/* Returns true while a new session has to wait for a decision. */
bool
etcd_survey_is_pending(const Etcd *etcd)
{
	return !etcd->began && etcd->member_cluster != 0 &&
		(etcd->survey_wanted == SURVEY_ANEW ||
		 (etcd->survey != NULL && etcd->survey->reason == SURVEY_ANEW && !etcd->survey->decided));
}

/* The member of the connection for calls has named its cluster. */
void
etcd_survey_identified(Etcd *etcd, uint64_t cluster)
{
	etcd->member_cluster = cluster;
	/* a session from before the first survey must not wait for it */
	if (etcd->cluster == 0 && etcd->began && etcd->conflict[0] == '\0')
		etcd->cluster = etcd->lease.cluster_id;
}

/* zklock.hosts stands for one address. A survey follows if it comes to stand for more. */
void
etcd_survey_skip(Etcd *etcd)
{
	etcd_survey_want(etcd, SURVEY_ANEW);
	etcd->cluster = 0;
	etcd->conflict[0] = '\0';
	etcd_trouble(etcd, ZKL_TROUBLE_CLUSTERS, "");
}
