/*-------------------------------------------------------------------------
 *
 * majority.h
 *	  Which etcd cluster to use, given what the listed members have answered.
 *
 * Servers with the same zklock.hosts must use the same cluster, or two of them can hold one
 * lock. Two majorities of one list have a member in common, so a majority decides at once, and
 * confirms the cluster. Without one, the answers decide only when they are complete and agree:
 * members that are down must not keep a server from starting. Such a choice is provisional.
 *
 * Pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_MAJORITY_H
#define ZKL_ETCD_MAJORITY_H

#include <stdint.h>

typedef enum ZklEtcdVoteKind
{
	ZKL_ETCD_VOTE_PENDING = 0,	/* an answer may still arrive */
	ZKL_ETCD_VOTE_SILENT,		/* none will */
	ZKL_ETCD_VOTE_CLUSTER,
	ZKL_ETCD_VOTE_CONFLICT		/* several clusters, and none has a majority */
} ZklEtcdVoteKind;

/* The answer of one address, or the result for several. */
typedef struct ZklEtcdVote
{
	ZklEtcdVoteKind kind;
	uint64_t	cluster;		/* with ZKL_ETCD_VOTE_CLUSTER; never 0 */
	bool		firm;			/* the answer of an address, or a majority of
								 * firm votes */
} ZklEtcdVote;

/*
 * Returns the result of "n" votes. It is a vote itself, so a host name with several addresses
 * counts as one member. A result other than PENDING does not change when pending votes arrive.
 */
extern ZklEtcdVote zkl_etcd_majority(const ZklEtcdVote *votes, int n);

/* What is known of the cluster in use. */
typedef struct ZklEtcdCurrent
{
	bool		valid;			/* it was chosen for this list, and has not
								 * been outvoted */
	bool		confirmed;		/* a majority has reported it */
	bool		answers;
	bool		may_leave;		/* after a reload or the end of a session, and
								 * without a lease */
} ZklEtcdCurrent;

typedef enum ZklEtcdAction
{
	ZKL_ETCD_ADOPT,				/* use the cluster of the result */
	ZKL_ETCD_STOP,				/* use none */
	ZKL_ETCD_KEEP,
	ZKL_ETCD_SUSPEND,			/* keep it and its locks, but grant no new
								 * ones */
	ZKL_ETCD_STAY,				/* keep it, although only others answer */
	ZKL_ETCD_RETRY				/* nothing answers */
} ZklEtcdAction;

/*
 * Returns what to do about a result other than PENDING. Unless "may_leave" is set, only a
 * majority replaces a valid cluster. Otherwise a server that is cut off from its cluster would
 * move to a stray member that it can still reach.
 */
extern ZklEtcdAction zkl_etcd_action(ZklEtcdVote result, ZklEtcdCurrent current);

#endif							/* ZKL_ETCD_MAJORITY_H */
