/*-------------------------------------------------------------------------
 *
 * test_etcd_majority.c
 *	  Which etcd cluster the answers of the listed members choose.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/majority.h"

#include <ctype.h>

#include "check.h"

/*
 * A vote is a character: "?" pending, "-" silent, "!" conflict, or a letter for a cluster. A
 * capital letter is a firm vote.
 */
static ZklEtcdVote
vote_of(char c)
{
	ZklEtcdVote vote = {.kind = c == '?' ? ZKL_ETCD_VOTE_PENDING : c == '-' ? ZKL_ETCD_VOTE_SILENT :
	c == '!' ? ZKL_ETCD_VOTE_CONFLICT : ZKL_ETCD_VOTE_CLUSTER};

	vote.cluster = vote.kind == ZKL_ETCD_VOTE_CLUSTER ? (uint64_t) tolower(c) : 0;
	vote.firm = isupper(c) != 0;
	return vote;
}

static char
decide(const char *text)
{
	ZklEtcdVote votes[8] = {0};
	ZklEtcdVote result;
	int			n = (int) strlen(text);

	for (int i = 0; i < n; i++)
		votes[i] = vote_of(text[i]);
	result = zkl_etcd_majority(votes, n);
	if (result.kind == ZKL_ETCD_VOTE_CLUSTER)
		return (char) (result.firm ? toupper((int) result.cluster) : (int) result.cluster);
	return "?- !"[result.kind];
}

/* For all lists of five votes: an early result is the one that any later answer gives. */
static void
test_results_are_final(void)
{
	static const char kinds[] = "?-!ABCab";
	int			changed = 0;

	for (int code = 0; code < 8 * 8 * 8 * 8 * 8; code++)
	{
		char		votes[6] = "";
		char		early;
		char	   *pending;

		for (int i = 0, rest = code; i < 5; i++, rest /= 8)
			votes[i] = kinds[rest % 8];
		early = decide(votes);
		pending = strchr(votes, '?');
		for (int k = 1; k < 8 && early != '?' && pending != NULL; k++)
		{
			*pending = kinds[k];
			changed += decide(votes) != early;
		}
	}
	CHECK_INT(changed, 0, "a late answer does not change a result");
}

static void
test_actions(void)
{
	/* the state of the cluster in use: Valid, Confirmed, Answers, may Leave */
	static const struct
	{
		const char *state;
		const char *name;
		ZklEtcdAction action;
		char		result;
	}			cases[] = {
		{"", "without a cluster, agreeing answers decide", ZKL_ETCD_ADOPT, 'a'},
		{"", "and a conflict stops the server", ZKL_ETCD_STOP, '!'},
		{"A", "a changed list keeps nothing", ZKL_ETCD_STOP, '!'},
		{"VCL", "no answer changes nothing", ZKL_ETCD_RETRY, '-'},
		{"VC", "a server that is cut off does not move to a stray member", ZKL_ETCD_STAY, 'b'},
		{"V", "nor from a provisional cluster", ZKL_ETCD_STAY, 'b'},
		{"VCL", "unless it is reloaded", ZKL_ETCD_ADOPT, 'b'},
		{"VCA", "the loss of a member does not end the use of a cluster", ZKL_ETCD_KEEP, '!'},
		{"VCAL", "nor does a reload", ZKL_ETCD_KEEP, '!'},
		{"VA", "a provisional cluster is kept while the answers agree", ZKL_ETCD_KEEP, 'a'},
		{"VA", "and grants nothing while they conflict", ZKL_ETCD_SUSPEND, '!'},
		{"VCA", "a rebuilt cluster takes over with a majority", ZKL_ETCD_ADOPT, 'B'},
	};

	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		const char *state = cases[i].state;
		ZklEtcdCurrent current = {
			.valid = strchr(state, 'V') != NULL, .confirmed = strchr(state, 'C') != NULL,
			.answers = strchr(state, 'A') != NULL, .may_leave = strchr(state, 'L') != NULL
		};

		CHECK(zkl_etcd_action(vote_of(cases[i].result), current) == cases[i].action, "%s", cases[i].name);
	}
}

int
main(void)
{
	static const struct
	{
		const char *votes;
		char		result;
		const char *name;
	}			cases[] = {
		{"AAA", 'A', "one cluster"},
		{"A?A", 'A', "a majority does not wait"},
		{"BAA", 'A', "a stray member is outvoted"},
		{"A??", '?', "a minority waits"},
		{"AB?", '?', "a conflict waits for a possible majority"},
		{"A--", 'a', "the only answer decides provisionally"},
		{"A-", 'a', "half confirms nothing"},
		{"ABC", '!', "three clusters"},
		{"AB-", '!', "a silent member supports none"},
		{"AABB", '!', "half is no majority"},
		{"AAB--", '!', "most of the answers are no majority of the list"},
		{"A!", '!', "a name with conflicting addresses is a conflict"},
		{"A!A", 'A', "which a majority overrides"},
		{"a", 'a', "a name of which few addresses answer confirms nothing"},
		{"aAB", 'a', "but it counts against a stray member"},
		{"aAA", 'A', "and does not spoil a majority"},
		{"---", '-', "no answer"},
		{"", '-', "a name without addresses"},
	};

	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
		CHECK(decide(cases[i].votes) == cases[i].result, "%s", cases[i].name);
	test_results_are_final();
	test_actions();
	return check_done();
}
