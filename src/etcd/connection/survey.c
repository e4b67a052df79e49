/*-------------------------------------------------------------------------
 *
 * survey.c
 *	  Collects the votes of the members in zklock.hosts.
 *
 * The list may name members of different clusters, for example etcds that were each started
 * alone. A survey queries every address of every member in parallel, in three rounds (identity.c):
 *
 * 1. All addresses report their cluster ID, within T/4.
 * 2. If an ID wins, its addresses report their tags. One address gets T/8 to grant the lease,
 *	  and all get another T/4 and the time for a login.
 * 3. Each address with a tag reports its checksum, within another T/4. Only those with the
 *	  winning tag are counted.
 *
 * The last two rounds are skipped if the ID has only one address.
 *
 * majority.c counts the votes of each round, and choice.c acts on the result.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/survey.h"

#include <stdio.h>
#include <string.h>

#include "etcd/connection/standing.h"

/* Of one host name, at most so many addresses are queried. */
#define ADDRESSES_MAX	16

/* The resolver has no descriptor to wait for. */
#define RESOLVE_PERIOD	ZKL_MS(5)

/* The vote of all addresses that have the winning ID but no tag. */
#define UNTAGGED		UINT64_MAX

typedef enum Ballot
{
	BY_CLUSTER_ID,
	BY_TAG,
	BY_TAG_OR_UNTAGGED,
	BY_CHECKSUM
} Ballot;

/* Returns a new survey, which the caller advances and frees. */
Survey *
etcd_survey_start(Connection *conn, ZklTime now)
{
	int			n = zkl_hosts_members(conn->target->hosts);
	Survey	   *survey = etcd_alloc(conn->reporter, sizeof(Survey) + (size_t) n * ADDRESSES_MAX * sizeof(Identity));

	survey->started = now;
	survey->clusters_until = now + conn->stall;
	survey->lease = etcd_random_id(conn->reporter);
	survey->nmembers = n;
	for (int i = 0; i < n; i++)
		survey->resolving[i] = true;
	etcd_look_up_members(conn, now);
	return survey;
}

/* Returns the state of the address of the connection for calls, or NULL. The survey may be NULL. */
const Identity *
etcd_survey_own(const Connection *conn, const Survey *survey)
{
	for (int k = 0; survey != NULL && k < survey->n; k++)
		if (strcmp(survey->identities[k].address, conn->address) == 0)
			return &survey->identities[k];
	return NULL;
}

/* Close the connections, and free the survey. It may be NULL. */
void
etcd_survey_free(Survey *survey)
{
	for (int k = 0; survey != NULL && k < survey->n; k++)
		etcd_identity_close(&survey->identities[k]);
	free(survey);
}

/* Process what has arrived on the survey's connections. It may be NULL. */
void
etcd_survey_receive(Connection *conn, Survey *survey)
{
	for (int k = 0; survey != NULL && k < survey->n; k++)
		etcd_identity_receive(conn, &survey->identities[k]);
}

/* If the name of the i-th member has been resolved, connect to its addresses. */
static void
connect_if_resolved(Connection *conn, Survey *survey, int i, ZklTime now)
{
	ZklResolved resolved;
	const char *list = resolved.addresses;
	int			first = survey->n;

	etcd_member_addresses(conn, i, now, &resolved);
	if (resolved.wait || (resolved.running && *list == '\0'))
		return;
	survey->resolving[i] = false;
	while (*list != '\0' && survey->n - first < ADDRESSES_MAX)
	{
		Identity   *identity = &survey->identities[survey->n];
		size_t		len = strcspn(list, ",");

		snprintf(identity->address, sizeof(identity->address), "%.*s", (int) len, list);
		list += len + (list[len] == ',');
		/* the resolver repeats the first address to make their number odd */
		if (survey->n > first && strcmp(identity->address, survey->identities[first].address) == 0)
			continue;
		survey->n++;
		identity->member = i;
		identity->reuses_token = survey->reuses_token && etcd_standing_of(conn->choice, identity->address) == OURS;
		etcd_identity_start(conn, identity);
	}
}

static ZklEtcdVote
vote_of_address(const Survey *survey, const Identity *identity, Ballot ballot)
{
	ZklEtcdVote vote = {.kind = ZKL_ETCD_VOTE_CLUSTER, .firm = true};

	if (ballot == BY_CHECKSUM)
		vote.cluster = identity->tag == survey->tag ? identity->checksum : 0;
	else
		vote.cluster = ballot == BY_CLUSTER_ID ? identity->cluster : identity->tag;
	if (vote.cluster != 0)
		return vote;
	if (identity->step != IDENTITY_DONE)
		vote.kind = ZKL_ETCD_VOTE_PENDING;
	else if (ballot == BY_TAG_OR_UNTAGGED && identity->cluster == survey->by_id.cluster)
		vote.cluster = UNTAGGED;
	else
		vote.kind = ZKL_ETCD_VOTE_SILENT;
	return vote;
}

/*
 * Many names have an address in a family in which the member does not listen. So a family in
 * which no address answers is not counted.
 */
static ZklEtcdVote
vote_of_member(const Survey *survey, int i, Ballot ballot)
{
	ZklEtcdVote votes[ADDRESSES_MAX] = {0};
	int			n = 0;

	for (int ipv6 = 0; ipv6 <= 1; ipv6++)
	{
		int			before = n;
		bool		silent = true;

		for (int k = 0; k < survey->n; k++)
		{
			const Identity *identity = &survey->identities[k];

			if (identity->member != i || (strchr(identity->address, ':') != strrchr(identity->address, ':')) != ipv6)
				continue;
			votes[n++] = vote_of_address(survey, identity, ballot);
			silent &= identity->step == IDENTITY_DONE && identity->cluster == 0;
		}
		if (silent)
			n = before;
	}
	return zkl_etcd_majority(votes, n);
}

/* Returns the first member that has responded only as a learner, or -1. */
static int
find_learner(const Survey *survey)
{
	for (int k = 0; k < survey->n; k++)
	{
		const Identity *identity = &survey->identities[k];

		if (identity->is_learner &&
			vote_of_member(survey, identity->member, BY_CLUSTER_ID).kind == ZKL_ETCD_VOTE_SILENT)
			return identity->member;
	}
	return -1;
}

/*
 * One learner does not count as listed, so that it does not raise the majority. A majority of the
 * list without one member still shares a member with every majority of the whole list.
 */
static ZklEtcdVote
count_votes(const Survey *survey, Ballot ballot)
{
	ZklEtcdVote votes[ZKL_ETCD_MEMBERS_MAX] = {0};
	int			learner = find_learner(survey);
	int			n = 0;

	for (int i = 0; i < survey->nmembers; i++)
	{
		if (i == learner)
			continue;
		if (!survey->resolving[i])
			votes[n] = vote_of_member(survey, i, ballot);
		n++;
	}
	return zkl_etcd_majority(votes, n);
}

/*
 * Returns the address that grants the lease, or NULL if none is left. That of the connection for
 * calls comes first, because another one may be cut off from its cluster.
 */
static const Identity *
find_grantor(const Connection *conn, const Survey *survey)
{
	const Identity *own = etcd_survey_own(conn, survey);

	if (own != NULL && own->step != IDENTITY_DONE)
		return own;
	for (int k = 0; k < survey->n; k++)
		if (survey->identities[k].cluster == survey->by_id.cluster && survey->identities[k].step != IDENTITY_DONE)
			return &survey->identities[k];
	return NULL;
}

/* The first round has a result. Query the tags of the addresses that have reported the winning ID. */
static void
query_tags(Connection *conn, Survey *survey, ZklTime now)
{
	int			candidates = 0;
	bool		granted = false;

	if (survey->grant_until == 0)
		survey->grant_until = now + conn->stall / 2;
	for (int k = 0; k < survey->n; k++)
	{
		Identity   *identity = &survey->identities[k];

		candidates += identity->cluster == survey->by_id.cluster;
		granted |= identity->tag != 0;
		if (identity->step == IDENTITY_IDLE && identity->cluster != survey->by_id.cluster)
			etcd_identity_close(identity);
	}
	for (int k = 0; k < survey->n; k++)
	{
		Identity   *identity = &survey->identities[k];

		if (identity->step != IDENTITY_IDLE)
			continue;
		if (candidates == 1)
		{
			/* one address decides only when all others are silent */
			identity->tag = identity->checksum = ONLY_ADDRESS;
			etcd_identity_close(identity);
		}
		else if (etcd_identity_log_in(conn, identity))
			continue;
		else if (granted || now >= survey->grant_until)
			etcd_identity_query_tag(conn, identity, survey->lease, k, false);
		else if (identity == find_grantor(conn, survey))
			etcd_identity_query_tag(conn, identity, survey->lease, k, true);
	}
}

/* Combine the first two rounds. */
static void
conclude(Survey *survey)
{
	ZklEtcdVote by_tag;

	if (survey->by_id.kind != ZKL_ETCD_VOTE_CLUSTER)
	{
		survey->result = survey->by_id;
		return;
	}
	by_tag = count_votes(survey, BY_TAG);
	survey->result = by_tag;
	if (by_tag.kind == ZKL_ETCD_VOTE_SILENT)
	{
		/* the connection for calls will report why there are no tags */
		survey->result = survey->by_id;
		survey->result.firm = false;
	}
	else if (by_tag.kind == ZKL_ETCD_VOTE_CLUSTER && !by_tag.firm &&
			 count_votes(survey, BY_TAG_OR_UNTAGGED).cluster == UNTAGGED)
	{
		/* the majority may be a cluster that is full or has no leader */
		survey->result.kind = ZKL_ETCD_VOTE_SILENT;
	}
	else if (by_tag.kind == ZKL_ETCD_VOTE_CLUSTER)
	{
		survey->result.cluster = survey->by_id.cluster;
		survey->tag = by_tag.cluster;
	}
}

/* The first two rounds have a result. */
static void
compare_checksums(Survey *survey)
{
	int			creations = 0;

	for (int k = 0; k < survey->n; k++)
		creations += survey->identities[k].created && survey->identities[k].tag == survey->tag;
	survey->key_recreated = creations > 1;
	if (survey->by_checksum.kind != ZKL_ETCD_VOTE_PENDING)
		return;
	if (survey->tag == 0 || etcd_survey_is_void(survey))
		survey->by_checksum.kind = ZKL_ETCD_VOTE_SILENT;
	else
		survey->by_checksum = count_votes(survey, BY_CHECKSUM);
}

static ZklTime
time_limit(const Connection *conn, const Survey *survey, const Identity *identity)
{
	if (identity->step == IDENTITY_DONE || identity->step == IDENTITY_IDLE)
		return INT64_MAX;
	if (identity->step == IDENTITY_CLUSTER)
		return survey->clusters_until;
	return survey->grant_until + (identity->tag != 0 ? 2 : 1) * conn->stall +
		(identity->tried_login ? conn->timeout / 2 : 0);
}

/* Do what is due, and set the result as soon as the votes allow it. Returns true when all are in. */
bool
etcd_survey_advance(Connection *conn, Survey *survey, ZklTime now)
{
	bool		complete = true;

	for (int i = 0; i < survey->nmembers; i++)
	{
		if (now >= survey->clusters_until)
			survey->resolving[i] = false;
		if (survey->resolving[i])
			connect_if_resolved(conn, survey, i, now);
		complete &= !survey->resolving[i];
	}
	for (int k = 0; k < survey->n; k++)
		if (now >= time_limit(conn, survey, &survey->identities[k]))
			etcd_identity_close(&survey->identities[k]);
	if (survey->by_id.kind == ZKL_ETCD_VOTE_PENDING)
		survey->by_id = count_votes(survey, BY_CLUSTER_ID);
	if (survey->by_id.kind != ZKL_ETCD_VOTE_PENDING)
		query_tags(conn, survey, now);
	if (survey->result.kind == ZKL_ETCD_VOTE_PENDING)
		conclude(survey);
	if (survey->result.kind != ZKL_ETCD_VOTE_PENDING)
		compare_checksums(survey);
	for (int k = 0; k < survey->n; k++)
		complete &= survey->identities[k].step == IDENTITY_DONE;
	return complete;
}

/* Returns when etcd_survey_advance() has something to do, unless a response arrives earlier. */
ZklTime
etcd_survey_next(const Connection *conn, const Survey *survey, ZklTime now)
{
	ZklTime		at = INT64_MAX;

	for (int k = 0; k < survey->n && survey->grant_until != 0; k++)
		if (survey->identities[k].step == IDENTITY_IDLE)
			at = survey->grant_until;
	for (int i = 0; i < survey->nmembers; i++)
		if (survey->resolving[i])
			return now + RESOLVE_PERIOD;
	for (int k = 0; k < survey->n; k++)
		at = Min(at, time_limit(conn, survey, &survey->identities[k]));
	return at;
}
