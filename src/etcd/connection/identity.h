/*-------------------------------------------------------------------------
 *
 * identity.h
 *	  The cluster of one address of zklock.hosts. identity.c explains the queries.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_IDENTITY_H
#define ZKL_ETCD_IDENTITY_H

#include "etcd/connection/connection.h"

/* The response that is awaited. */
typedef enum IdentityStep
{
	IDENTITY_DONE = 0,			/* none; the connection is closed */
	IDENTITY_CLUSTER,
	IDENTITY_IDLE,				/* none yet: the tag may still be queried */
	IDENTITY_GRANT,
	IDENTITY_READ,
	IDENTITY_WRITE,
	IDENTITY_KEYS,
	IDENTITY_LOGIN
} IdentityStep;

typedef struct Identity
{
	char		address[ZKL_SERVER_SIZE];
	int			member;			/* its entry in zklock.hosts */
	IdentityStep step;
	ZklEtcdChannel *channel;
	bool		reuses_token;	/* it tries the session's token before a login */
	bool		tried_login;
	IdentityStep after_login;	/* the step that the login has interrupted */
	bool		tried_grant;
	int64_t		lease;			/* the survey's */
	int64_t		ttl;			/* that this address requests for it */

	/* the results; 0 = not known */
	uint64_t	cluster;
	bool		is_learner;
	uint64_t	tag;
	int64_t		revision;		/* of the check key */
	bool		created;		/* its request has created that key */
	uint64_t	creator;		/* a hash of that key's value */
	uint64_t	checksum;		/* of that key, and the keys at its revision */
} Identity;

extern bool etcd_survey_ask(Connection *conn, ZklEtcdChannel *channel);
extern uint64_t etcd_survey_read(Connection *conn, const ZklEtcdHeard *heard);
extern void etcd_identity_start(Connection *conn, Identity *identity);
extern bool etcd_identity_log_in(Connection *conn, Identity *identity);
extern void etcd_identity_query_tag(Connection *conn, Identity *identity, int64_t lease, int number, bool grants);
extern void etcd_identity_receive(Connection *conn, Identity *identity);
extern void etcd_identity_close(Identity *identity);

#endif							/* ZKL_ETCD_IDENTITY_H */
