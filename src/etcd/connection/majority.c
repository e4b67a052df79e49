/*-------------------------------------------------------------------------
 *
 * majority.c
 *	  Which etcd cluster to use. The rule is in majority.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/majority.h"

static bool
has_majority(const ZklEtcdVote *votes, int n, uint64_t cluster, bool only_firm)
{
	int			count = 0;

	for (int i = 0; i < n; i++)
		count += votes[i].kind == ZKL_ETCD_VOTE_CLUSTER && votes[i].cluster == cluster && (votes[i].firm || !only_firm);
	return 2 * count > n;
}

ZklEtcdVote
zkl_etcd_majority(const ZklEtcdVote *votes, int n)
{
	ZklEtcdVote result = {.kind = ZKL_ETCD_VOTE_PENDING};
	uint64_t	seen = 0;
	uint64_t	most = 0;
	bool		pending = false;
	bool		conflict = false;

	for (int i = 0; i < n; i++)
	{
		pending |= votes[i].kind == ZKL_ETCD_VOTE_PENDING;
		conflict |= votes[i].kind == ZKL_ETCD_VOTE_CONFLICT;
		if (votes[i].kind != ZKL_ETCD_VOTE_CLUSTER)
			continue;
		if (votes[i].firm && has_majority(votes, n, votes[i].cluster, true))
			return votes[i];
		if (has_majority(votes, n, votes[i].cluster, false))
			most = votes[i].cluster;
		conflict |= seen != 0 && seen != votes[i].cluster;
		seen = votes[i].cluster;
	}
	if (pending)
		return result;
	if (most == 0 && conflict)
	{
		result.kind = ZKL_ETCD_VOTE_CONFLICT;
		return result;
	}
	result.cluster = most != 0 ? most : seen;
	result.kind = result.cluster != 0 ? ZKL_ETCD_VOTE_CLUSTER : ZKL_ETCD_VOTE_SILENT;
	return result;
}

ZklEtcdAction
zkl_etcd_action(ZklEtcdVote result, ZklEtcdCurrent current)
{
	bool		conflict = result.kind == ZKL_ETCD_VOTE_CONFLICT;

	if (result.kind == ZKL_ETCD_VOTE_SILENT)
		return ZKL_ETCD_RETRY;
	if (result.firm || !current.valid || (!current.answers && current.may_leave))
		return conflict ? ZKL_ETCD_STOP : ZKL_ETCD_ADOPT;
	if (!current.answers)
		return ZKL_ETCD_STAY;
	/* another server may have made the other choice */
	return conflict && !current.confirmed ? ZKL_ETCD_SUSPEND : ZKL_ETCD_KEEP;
}
