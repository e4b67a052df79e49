/*-------------------------------------------------------------------------
 *
 * survey.h
 *	  The votes of the members in zklock.hosts. survey.c explains the three rounds.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_SURVEY_H
#define ZKL_ETCD_SURVEY_H

#include "etcd/connection/identity.h"
#include "etcd/connection/majority.h"

/* The tag and the checksum of an address that has no other to be compared with. */
#define ONLY_ADDRESS	1

struct Survey
{
	ZklEtcdVote by_id;			/* the result of the first round */
	ZklEtcdVote result;			/* of the first two; "cluster" is a cluster ID */
	uint64_t	tag;			/* of the result's addresses; 0 = none has one */
	ZklEtcdVote by_checksum;	/* of the addresses with that tag; "cluster"
								 * is a checksum. It is set last. */
	bool		key_recreated;	/* several addresses have created the check
								 * key */
	bool		is_repeated;	/* that happened in the previous survey too */

	ZklTime		started;
	ZklTime		clusters_until;
	ZklTime		grant_until;	/* the other addresses wait so long for the
								 * lease; 0 = the second round has not begun */
	bool		reuses_token;	/* see Identity */
	int64_t		lease;			/* see identity.c */
	int			nmembers;
	bool		resolving[ZKL_ETCD_MEMBERS_MAX];
	int			n;
	Identity	identities[];	/* one for each address */
};

/*
 * Two creations of the check key can mean that another client has deleted it in between. The
 * checksums then differ without any divergence, so the survey is repeated. If it happens again, a
 * member does not execute the writes of the others, as when their users differ.
 */
static inline bool
etcd_survey_is_void(const Survey *survey)
{
	return survey->key_recreated && !survey->is_repeated;
}

extern const Identity *etcd_survey_own(const Connection *conn, const Survey *survey);
extern Survey *etcd_survey_start(Connection *conn, ZklTime now);
extern void etcd_survey_receive(Connection *conn, Survey *survey);
extern bool etcd_survey_advance(Connection *conn, Survey *survey, ZklTime now);
extern ZklTime etcd_survey_next(const Connection *conn, const Survey *survey, ZklTime now);
extern void etcd_survey_free(Survey *survey);

#endif							/* ZKL_ETCD_SURVEY_H */
