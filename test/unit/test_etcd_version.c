/*-------------------------------------------------------------------------
 *
 * test_etcd_version.c
 *	  What is said of versions of etcd.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/version.h"

#include "check.h"

int
main(void)
{
	static const struct
	{
		const char *version;
		const char *hint;		/* a part of it; NULL = there is none */
	}			cases[] = {
		{"3.3.27", "not tested"},
		{"2.3.8", "not tested"},
		{"3.4.0", "can revoke healthy leases"},
		{"3.4.19", "can revoke healthy leases"},
		{"3.4.20", "install 3.4.22"},
		{"3.4.21", "install 3.4.22"},
		{"3.4.23", "can revoke healthy leases"},
		{"3.4.30", "can revoke healthy leases"},
		{"3.4.31", "stale data"},
		{"3.4.41", "stale data"},
		{"3.4.42", NULL},
		{"3.5.0", "two servers hold the same lock: install 3.5.6"},
		{"3.5.2", "two servers hold the same lock: install 3.5.6"},
		{"3.5.5", "during defragmentation: install 3.5.6"},
		{"3.5.6", "can revoke healthy leases"},
		{"3.5.12", "can revoke healthy leases"},
		{"3.5.13", "stale data"},
		{"3.5.27", "stale data"},
		{"3.5.28", NULL},
		{"3.5.0-rc.1", "install 3.5.6"},
		{"3.6.0", "stale data"},
		{"3.6.8", "stale data"},
		{"3.6.9", NULL},
		{"3.7.0", NULL},
		{"4.5.0", NULL},
		{"", NULL},
		{"not provided", NULL},
		{"3.5", NULL},
		{"99999999999999999999.4.1", NULL},
	};
	static const char *const linear[] = {"3.3.27", "3.4.23", "3.4.43", "3.5.29", "3.6.10"};
	static const char *const quadratic[] = {"", "3.7.0", "3.4.44", "3.5.30", "3.6.11"};

	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		const char *hint = zkl_etcd_version_hint(cases[i].version);

		CHECK(cases[i].hint == NULL ? hint == NULL : hint != NULL && strstr(hint, cases[i].hint) != NULL,
			  "\"%s\": %s", cases[i].version, hint != NULL ? hint : "nothing to say");
	}
	for (size_t i = 0; i < sizeof(linear) / sizeof(linear[0]); i++)
	{
		CHECK(!zkl_etcd_version_checks_lease_keys(linear[i]), "%s moves keys in linear time", linear[i]);
		CHECK(zkl_etcd_version_checks_lease_keys(quadratic[i]), "\"%s\" counts as quadratic", quadratic[i]);
	}
	CHECK_INT(zkl_etcd_keys_warning_level(4), 1000, "the warning level at the shortest timeout");
	CHECK_INT(zkl_etcd_keys_warning_level(10), 1600, "at the default timeout");
	CHECK_INT(zkl_etcd_keys_warning_level(300), 8700, "at the longest timeout");
	return check_done();
}
