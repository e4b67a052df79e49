/*-------------------------------------------------------------------------
 *
 * test_hosts.c
 *	  zklock.hosts: which lists are taken, and what they say.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "common/hosts.h"

#include <stdlib.h>

#include "check.h"
#include "common/resolve.h"

/* A copy that is exactly as long as it is. */
static char *
copy_of(const char *text)
{
	char	   *copy = strdup(text);

	if (copy == NULL)
		abort();
	return copy;
}

typedef struct Case
{
	const char *hosts;
	const char *wrong;			/* a part of the reason; NULL = it is taken */
	ZklScheme	scheme;
} Case;

#define ZK		ZKL_SCHEME_ZOOKEEPER
#define ETCD	ZKL_SCHEME_ETCD
#define ETCDS	ZKL_SCHEME_ETCDS

static const Case cases[] = {
	/* ZooKeeper, as ever */
	{"127.0.0.1:2181", NULL, ZK},
	{"a:2181,b:2181,[::1]:2181/chroot/below", NULL, ZK},
	{"etcd:2181", NULL, ZK},
	{"zookeeper:2181", NULL, ZK},
	{"", "an entry is empty", ZK},
	{"a", NULL, ZK},
	{"a:2181,", NULL, ZK},
	{"a:2181/", NULL, ZK},
	{"a:2181/x,b:2181", "the chroot must appear only once", ZK},

	/* and with its scheme */
	{"zookeeper://127.0.0.1:2181", NULL, ZK},
	{"zookeeper://a:2181,b:2181/chroot", NULL, ZK},
	{"zookeeper://a:2181,zookeeper://b:2181/chroot", NULL, ZK},
	{"a:2181,zookeeper://b:2181", NULL, ZK},
	{"zookeeper://", "an entry is empty", ZK},
	{"zookeeper://a", NULL, ZK},
	{"zookeeper://a:2181,zookeeper://", "an entry is empty", ZK},

	/* etcd */
	{"etcd://a", NULL, ETCD},
	{"etcd://a:2379,b,10.0.0.3:1,[::1],[fe80::1]:65535", NULL, ETCD},
	{"etcds://a,b:2379", NULL, ETCDS},
	{"etcds://a,etcds://b,c", NULL, ETCDS},
	{"etcd://", "an entry is empty", ETCD},
	{"etcd://a,,b", "an entry is empty", ETCD},
	{"etcd://a,", NULL, ETCD},
	{"etcd://a,etcd://", "an entry is empty", ETCD},
	{"etcd://:2379", "a host name is empty", ETCD},
	{"etcd://[]:2379", "a host name is empty", ETCD},
	{"etcd://a:", "a port is not", ETCD},
	{"etcd://a:0", "a port is not", ETCD},
	{"etcd://a:65536", "a port is not", ETCD},
	{"etcd://a:123456", "a port is not", ETCD},
	{"etcd://a:x", "a port is not", ETCD},
	{"etcd://a:+1", "a port is not", ETCD},
	{"etcd://a: 1", "white space", ETCD},
	{"etcd://[::1]2379", "a port is not", ETCD},
	{"etcd://[::1", "a bracket is not closed", ETCD},
	{"etcd://::1", "without brackets", ETCD},
	{"etcd://fe80::1:2379", "without brackets", ETCD},
	{"etcd://a b", "white space", ETCD},
	{"etcd://a, b", NULL, ETCD},
	{"etcd://a\t", NULL, ETCD},
	{"etcd://me:secret@a", "zklock.credentials_file", ETCD},
	{"etcd://me@a", "zklock.credentials_file", ETCD},
	{"etcd://a/", NULL, ETCD},
	{"etcd://a:2379,b:2379/locks", "set zklock.root", ETCD},
	{"etcd:///locks", "set zklock.root", ETCD},

	/* schemes that are others, or differ */
	{"http://a:2379", NULL, ETCD},
	{"https://a:2379", NULL, ETCDS},
	{"ETCD://a:2379", NULL, ETCD},
	{" etcd://a:2379", NULL, ETCD},
	{"etcd://http://a", "a scheme is not one of", ETCD},
	{"etcd://etcd://a", "a scheme is not one of", ETCD},
	{"etcd://a,http://b", NULL, ETCD},
	{"://a:2181", "a scheme is not one of", ZK},
	{"zookeepers://a,ZooKeepers://b:2281,[::1],::1:2281/chroot", NULL, ZKL_SCHEME_ZOOKEEPERS},
	{"zookeepers://a,zookeeper://b", "the schemes are mixed", ZKL_SCHEME_ZOOKEEPERS},
	{"a,zookeepers://b", "the schemes are mixed", ZK},
	{"etcd://a,etcds://b", "the schemes are mixed", ETCD},
	{"etcds://a,etcd://b", "the schemes are mixed", ETCDS},
	{"etcd://a,zookeeper://b:2181", "the schemes are mixed", ETCD},
	{"zookeeper://a:2181,etcd://b", "the schemes are mixed", ZK},
	{"a:2181,etcd://b", "the schemes are mixed", ZK},
	{"http://a,https://b", "the schemes are mixed: \"https://b\"", ETCD},

	/* pasted from other programs */
	{" a:2181 ,\tb , [::1],::1:2181,fe80::1%eth0:2181\r\n", NULL, ZK},
	{"HTTPS://a:2379/, https://b:2379/,", NULL, ETCDS},
	{" , ", "an entry is empty", ZK},
	{",a", "an entry is empty", ZK},
	{"a:1,b:1;c:1", "semicolon, but only commas separate entries: \"b:1;c:1\"", ZK},
	{"a:1 b:1", "white space", ZK},
	{"a:1,\xC2\xA0z:1", "no-break space", ZK},
	{"['a:1', 'b:1']", "quote", ZK},
	{"[a:1,b:1]", "bracket", ZK},
	{"[a:1]", "brackets around", ZK},
	{"a[b]:1", "brackets around", ZK},
	{"a:2888:3888", "more than one port", ZK},
	{"::1", "without brackets", ZK},
	{"a:2181,2182", "a port without a host: \"2182\"", ZK},
	{"zookeeper.connect=a:1", "name of a property", ZK},
	{"http://a:1 http://b:1", "white space", ETCD},
	{"http://a:1;http://b:1", "semicolon", ETCD},
	{"[\"http://a:1\"]", "quote", ZK},
	{"--endpoints=http://a:1", "an option", ZK},
	{"etcd:/a:2379", "etcd://", ZK},
	{"a:2181:/hbase", "more than one port", ZK},
	{"a/x//y", "empty component", ZK},
};

static void
test_cases(void)
{
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		const Case *c = &cases[i];
		char	   *hosts = copy_of(c->hosts);
		char		reason[128] = "";
		bool		ok = zkl_hosts_check_any(hosts, reason, sizeof(reason));

		CHECK(ok == (c->wrong == NULL), "\"%s\" is %s", hosts, c->wrong == NULL ? "taken" : "refused");
		CHECK_INT(zkl_hosts_scheme(hosts, NULL), c->scheme, "and belongs to whom it should");
		if (c->wrong != NULL && !CHECK(strstr(reason, c->wrong) != NULL, "because %s", c->wrong))
			printf("# got \"%s\"\n", reason);
		free(hosts);
	}
}

static void
test_members(void)
{
	static const char hosts[] = "etcds://a:1,etcds://[fe80::1],10.0.0.3:2380,d";
	static const ZklHostPort want[] = {{"a", "1"}, {"fe80::1", "2379"}, {"10.0.0.3", "2380"}, {"d", "2379"}};
	const char *rest;

	CHECK_INT(zkl_hosts_members(hosts), 4, "so many members");
	for (int i = 0; i < 4; i++)
	{
		ZklHostPort member;

		memset(&member, 0x55, sizeof(member));
		zkl_hosts_member(hosts, i, &member);
		CHECK_STR(member.host, want[i].host, "a member's host");
		CHECK_STR(member.port, want[i].port, "and its port");
	}
	CHECK_INT(zkl_hosts_scheme(hosts, &rest), ZKL_SCHEME_ETCDS, "its scheme");
	CHECK_STR(rest, "a:1,etcds://[fe80::1],10.0.0.3:2380,d", "and the rest");
	CHECK_INT(zkl_hosts_scheme("a:2181", &rest), ZKL_SCHEME_ZOOKEEPER, "no scheme");
	CHECK_STR(rest, "a:2181", "is all rest");
	CHECK_INT(zkl_hosts_kind("etcd://a"), ZKL_COORDINATOR_ETCD, "etcd");
	CHECK_INT(zkl_hosts_kind("etcds://a"), ZKL_COORDINATOR_ETCD, "with TLS as well");
	CHECK_INT(zkl_hosts_kind("zookeeper://a:1"), ZKL_COORDINATOR_ZOOKEEPER, "ZooKeeper");
}

static void
test_plain(void)
{
	static const char *const texts[][2] = {
		{"a:1,b:2/x", "a:1,b:2/x"},
		{"zookeeper://a:1,b:2/x", "a:1,b:2/x"},
		{"zookeeper://a:1,zookeeper://b:2/x/y", "a:1,b:2/x/y"},
		{"a:1,zookeeper://b:2", "a:1,b:2"},
		{"zookeeper://,", ""},
		{" a:1 , ZOOKEEPER://b/ ,", "a:1,b"},
		{"a:1/x/", "a:1/x"},
		{"a:1/x/ ", "a:1/x"},
		{"a:1/x \r\n", "a:1/x"},
		{"a:1/x ,", "a:1/x"},
		{"a:1/x ", "a:1/x "},	/* another node, as in version 1.0 */
		{"", ""},
	};

	for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
	{
		char	   *plain = malloc(strlen(texts[i][0]) + 1);

		zkl_hosts_plain(texts[i][0], plain);
		CHECK_STR(plain, texts[i][1], "without schemes");
		free(plain);
	}
}

static void
test_passwords(void)
{
	static const char *const texts[][2] = {
		{"https://me:secret@a:1,b", "https://***@a:1,b"},
		{"me:secret,secret/secret@secret@a", "***@a"},
		{"jdbc:x://a:1/;user=me;password=secret", "jdbc:x://a:1/;user=***"},
		{"http://a?password=secret@secret", "http://***"},
		{"http://me:secret@a?token=secret", "http://***@a?token=***"},
	};

	for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
	{
		char		text[256];

		CHECK(zkl_hosts_redact(texts[i][0], text, sizeof(text)), "a password is found");
		CHECK_STR(text, texts[i][1], "and replaced");
		CHECK(!zkl_hosts_check_any(texts[i][0], text, sizeof(text)) && strstr(text, "secret") == NULL,
			  "the reason does not show it: %s", text);
	}
}

static void
test_rewrite(void)
{
	char		text[64];

	zkl_hosts_rewrite("a, ::1:7/chroot", ZKL_SCHEME_ETCD, text, sizeof(text));
	CHECK_STR(text, "etcd://a:2379,[::1]:7", "for etcd, without the chroot");
	zkl_hosts_rewrite("a:2181,b:7", ZKL_SCHEME_ETCDS, text, sizeof(text));
	CHECK_STR(text, "etcds://a:2379,b:7", "with etcd's default port");
	zkl_hosts_rewrite("http://a/, http://b:7,", ZKL_SCHEME_ZOOKEEPER, text, sizeof(text));
	CHECK_STR(text, "a:2181,b:7", "for ZooKeeper");
	zkl_hosts_rewrite("a,b,c", ZKL_SCHEME_ETCD, text, 10);
	CHECK_STR(text, "etcd://a:", "a list that does not fit is cut");
}

static void
test_limits(void)
{
	char		hosts[16384] = "etcd://";
	char		reason[128];

	memset(hosts + 7, 'h', ZKL_HOST_SIZE - 1);
	CHECK(zkl_hosts_check_any(hosts, reason, sizeof(reason)), "the longest host name");
	hosts[7 + ZKL_HOST_SIZE - 1] = 'h';
	CHECK(!zkl_hosts_check_any(hosts, reason, sizeof(reason)), "a longer one");

	strcpy(hosts, "etcd://h1");
	for (int i = 2; i <= ZKL_ETCD_MEMBERS_MAX; i++)
		sprintf(hosts + strlen(hosts), ",h%d:%d", i, i);
	CHECK(zkl_hosts_check_any(hosts, reason, sizeof(reason)), "32 hosts");
	CHECK_INT(zkl_hosts_members(hosts), 32, "are counted");
	strcat(hosts, ",h33");
	CHECK(!zkl_hosts_check_any(hosts, reason, sizeof(reason)), "33 hosts are refused");
	CHECK_STR(reason, "there are more than 32 hosts", "because there are more");

	CHECK(!zkl_hosts_check_any("etcd://a,zookeeper://b:1", reason, 8), "a reason that does not fit");
	CHECK_STR(reason, "the sch", "is cut");

	memset(hosts, 0, sizeof(hosts));
	memset(stpcpy(hosts, "a:1/"), 'c', ZKL_CHROOT_SIZE - 2);
	CHECK(zkl_hosts_check_any(hosts, reason, sizeof(reason)), "the longest chroot");
	strcat(hosts, "c");
	CHECK(!zkl_hosts_check_any(hosts, reason, sizeof(reason)) && strstr(reason, "the chroot is too long") != NULL,
		  "a longer one");

	CHECK(!zkl_hosts_redact("a\xC3\xA4\xC3\xA4", reason, 5), "an entry that does not fit");
	CHECK_STR(reason, "a\xC3\xA4", "is cut between two characters");
}

int
main(void)
{
	test_cases();
	test_members();
	test_plain();
	test_passwords();
	test_rewrite();
	test_limits();
	return check_done();
}
