/*-------------------------------------------------------------------------
 *
 * divergence.c
 *	  Members of the chosen cluster whose data differs.
 *
 * A member has "diverged" if it gives the same write another revision than its peers do. A bug of
 * etcd can cause that, or a restore of each member from its own snapshot. The session's writes
 * compare revisions (etcd_fence()), so each one then takes effect only on the members that count
 * as the writer's member does. Servers on different members could hold the same lock.
 *
 * The third round of a survey collects a checksum from each address (identity.c):
 *
 * - If a majority of zklock.hosts reports one checksum, each address with another one is
 *	 DIVERGED. It is not used until it agrees again.
 * - If the checksums differ and none has a majority, no new lock is granted. Unlike a conflict of
 *	 clusters, this also stops a confirmed cluster, because it is unknown which members are right.
 * - If fewer than a majority report, and they agree, they are used. A DIVERGED address counts only
 *	 if it agrees with one that is not. A single address does not end a disagreement, unless a majority
 *	 has found another one DIVERGED.
 * - An address without a checksum keeps its standing. A member that is slow, down or full, or that
 *	 refuses the login, has not diverged.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/divergence.h"

#include <stdio.h>
#include <string.h>

#include "etcd/connection/standing.h"
#include "etcd/connection/survey.h"

#define REPAIR_HINT \
	"Remove each diverged member from the cluster, and add it again without its data. " \
	"If no majority agrees, restore all members from one snapshot."

/* Does the survey's third round concern the chosen cluster? */
static bool
is_comparable(const Chooser *chooser)
{
	return chooser->tag != 0 && chooser->tag == chooser->survey->tag && !etcd_survey_is_void(chooser->survey);
}

static uint64_t
checksum_of(const Chooser *chooser, const Identity *identity)
{
	return is_comparable(chooser) && identity->tag == chooser->tag ? identity->checksum : 0;
}

/* Returns the checksum that a member must have reported, or 0 if the survey does not tell. */
static uint64_t
agreed_checksum(const Connection *conn)
{
	const Survey *survey = conn->chooser.survey;

	for (int k = 0; survey->by_checksum.kind == ZKL_ETCD_VOTE_CLUSTER && k < survey->n; k++)
	{
		const Identity *identity = &survey->identities[k];

		if (checksum_of(&conn->chooser, identity) == survey->by_checksum.cluster &&
			(survey->by_checksum.firm || etcd_standing_of(conn->choice, identity->address) != DIVERGED))
			return survey->by_checksum.cluster;
	}
	return 0;
}

/* Returns true if the address has reported the checksum that the survey has settled on. */
bool
etcd_divergence_agrees(const Connection *conn, const Identity *identity)
{
	uint64_t	agreed = agreed_checksum(conn);

	return agreed != 0 && checksum_of(&conn->chooser, identity) == agreed;
}

/* Returns true if the address's checksum differs from that of one that is not known to have diverged. */
bool
etcd_divergence_differs(const Connection *conn, const Identity *identity)
{
	const Survey *survey = conn->chooser.survey;
	uint64_t	checksum = checksum_of(&conn->chooser, identity);

	for (int k = 0; checksum != 0 && k < survey->n; k++)
	{
		uint64_t	other = checksum_of(&conn->chooser, &survey->identities[k]);

		if (other != 0 && other != checksum &&
			etcd_standing_of(conn->choice, survey->identities[k].address) != DIVERGED)
			return true;
	}
	return false;
}

/* Can the survey end a disagreement? The silence of all other addresses does not prove one right. */
static bool
settles_disagreement(const Connection *conn)
{
	const Survey *survey = conn->chooser.survey;
	int			agreeing = 0;
	bool		outvoted = false;

	for (int k = 0; k < survey->n; k++)
	{
		agreeing += etcd_divergence_agrees(conn, &survey->identities[k]);
		outvoted |= etcd_standing_of(conn->choice, survey->identities[k].address) == DIVERGED;
	}
	return agreeing > 1 || (agreeing == 1 && (survey->by_checksum.firm || outvoted));
}

/* Stop or resume the grants. The caller has chosen the cluster by the survey in progress. */
void
etcd_divergence_decide(Connection *conn)
{
	Choice	   *choice = conn->choice;

	if (is_comparable(&conn->chooser) && conn->chooser.survey->by_checksum.kind == ZKL_ETCD_VOTE_CONFLICT)
	{
		choice->diverged = true;
		choice->confirmed = false;
	}
	else if (settles_disagreement(conn))
		choice->diverged = false;
}

/* Returns OURS or DIVERGED for an address that has the tag of the chosen cluster. */
Standing
etcd_divergence_standing(const Connection *conn, const Identity *identity)
{
	uint64_t	agreed = agreed_checksum(conn);

	if (agreed != 0 && identity->checksum != 0)
		return identity->checksum == agreed ? OURS : DIVERGED;
	return etcd_standing_of(conn->choice, identity->address) == DIVERGED ? DIVERGED : OURS;
}

/* List the addresses that are DIVERGED, or all that have a checksum if no majority agrees. */
static void
list_addresses(const Connection *conn, char *text, size_t size)
{
	const Survey *survey = conn->chooser.survey;

	text[0] = '\0';
	for (int k = 0; survey != NULL && k < survey->n; k++)
	{
		const Identity *identity = &survey->identities[k];

		if (conn->choice->diverged ? checksum_of(&conn->chooser, identity) != 0 :
			etcd_standing_of(conn->choice, identity->address) == DIVERGED)
			snprintf(text + strlen(text), size - strlen(text), "%s%s", text[0] != '\0' ? ", " : "", identity->address);
	}
}

static void
log_divergence(const Connection *conn, const char *text)
{
	const Survey *survey = conn->chooser.survey;
	char		message[ZKL_TROUBLE_SIZE + 16];
	char		detail[1024] = "";

	for (int k = 0; survey != NULL && k < survey->n; k++)
	{
		const Identity *identity = &survey->identities[k];

		if (checksum_of(&conn->chooser, identity) != 0)
			snprintf(detail + strlen(detail), sizeof(detail) - strlen(detail),
					 "%s %s had revision %" PRId64 " and checksum %016" PRIx64,
					 detail[0] != '\0' ? "," : "After the same write,", identity->address, identity->revision,
					 identity->checksum);
	}
	if (detail[0] != '\0')
		snprintf(detail + strlen(detail), sizeof(detail) - strlen(detail), ".");
	snprintf(message, sizeof(message), "zklock: %s", text);
	conn->target->host->log(ZKL_LOG_LOG, message, detail[0] != '\0' ? detail : NULL, REPAIR_HINT);
}

/*
 * Update zk_session.trouble and the log, if the finding has changed. The survey, if there is one,
 * has been decided and recorded.
 */
void
etcd_divergence_report(Connection *conn)
{
	char		addresses[140];
	char		text[ZKL_TROUBLE_SIZE] = "";
	uint32_t	hash;

	list_addresses(conn, addresses, sizeof(addresses));
	if (conn->choice->diverged)
		snprintf(text, sizeof(text), MEMBERS_DIVERGED ", so no lock is granted%s%s", addresses[0] != '\0' ? ": " : "",
				 addresses);
	else if (addresses[0] != '\0')
		snprintf(text, sizeof(text), "etcd members that have diverged from the majority are not used: %s", addresses);
	hash = text[0] != '\0' ? zkl_host_hash(text) : 0;
	if (hash == conn->chooser.divergence_logged)
		return;
	conn->chooser.divergence_logged = hash;
	etcd_trouble(conn->reporter, ZKL_TROUBLE_DIVERGED, text);
	if (hash != 0)
		log_divergence(conn, text);
	else
		etcd_log(conn->reporter, NULL, "zklock: no listed etcd member is known to have diverged any more");
}
