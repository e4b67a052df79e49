/*-------------------------------------------------------------------------
 *
 * test_near_miss.c
 *	  Which names of settings are taken for a mistyped zklock.root or zklock.hosts.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "common/near_miss.h"

#include "check.h"

#define BOM			"\xef\xbb\xbf"
#define NBSP		"\xc2\xa0"
#define ZERO_WIDTH	"\xe2\x80\x8b"
#define CYRILLIC_O	"\xd0\xbe"

static const char *
meant(const char *prefix, const char *last)
{
	char		name[100];
	const char *result;

	snprintf(name, sizeof(name), "%s.%s", prefix, last);
	result = zkl_near_miss_of(name);
	return result != NULL ? result : "none";
}

int
main(void)
{
	static const char *const near[] = {
		BOM "zklock", NBSP NBSP "ZKLock", "zklock" ZERO_WIDTH, "zk" ZERO_WIDTH "lock", "zkl" CYRILLIC_O "ck",
		BOM "zkolck", "kzlock", "zklokc", "zolkck", "klock", "zkloc", "zklok", "zk_lock", "zkllock", "xklock",
		"zklocx", "zklocks", "pg_zklock", "postgresql.zklock"
	};
	static const char *const other[] = {"citus", "pglock", "lock", "zk", "kzlokc", "zk_locks", "zxlxck", BOM, ""};

	for (size_t i = 0; i < sizeof(near) / sizeof(near[0]); i++)
	{
		CHECK_STR(meant(near[i], "root"), "zklock.root", "a near miss of the root");
		CHECK_STR(meant(near[i], "Hosts" NBSP), "zklock.hosts", "a near miss of the hosts");
		CHECK_STR(meant(near[i], "acl"), "none", "other settings select no coordinator");
	}
	for (size_t i = 0; i < sizeof(other) / sizeof(other[0]); i++)
		CHECK_STR(meant(other[i], "hosts"), "none", "another extension's name");
	CHECK(zkl_near_miss_of("hosts") == NULL && !zkl_prefix_is_mistyped("zklock"), "a name without a dot");
	CHECK(zkl_prefix_is_mistyped(BOM "zklock.acl") && !zkl_prefix_is_mistyped("zklock_app.note"),
		  "only a close prefix is mistyped");
	return check_done();
}
