/*-------------------------------------------------------------------------
 *
 * version.c
 *	  See version.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stddef.h>
#include <stdio.h>

#include "etcd/connection/version.h"

/* A fault of the patches from "first" to "last" of 3.minor. */
typedef struct Fault
{
	int			minor;
	int			first;
	int			last;
	const char *hint;
} Fault;

#define REVOKES "This version can revoke healthy leases when a paused leader resumes. A lock can then be lost, but never has two holders. Versions 3.4.31, 3.5.13 and later do so less often."
#define STALE_READS "A linearizable read can return stale data after a member has paused or the leader has changed: install 3.4.42, 3.5.28, 3.6.9 or later."

/* The worst ones first. */
static const Fault faults[] = {
	{5, 0, 2, "Members can become inconsistent under load, so that two servers hold the same lock: install 3.5.6 or later."},
	{5, 3, 5, "Members can become inconsistent after a crash during defragmentation: install 3.5.6 or later."},
	{4, 20, 21, "With authentication enabled, a newly added member can become inconsistent: install 3.4.22 or later."},
	{4, 0, 30, REVOKES},
	{5, 6, 12, REVOKES},
	{4, 31, 41, STALE_READS},
	{5, 13, 27, STALE_READS},
	{6, 0, 8, STALE_READS},
};

const char *
zkl_etcd_version_hint(const char *version)
{
	int			major,
				minor,
				patch;

	if (sscanf(version, "%9d.%9d.%9d", &major, &minor, &patch) != 3)
		return NULL;
	if (major < 3 || (major == 3 && minor < 4))
		return "zklock is not tested with versions before 3.4.";
	for (size_t i = 0; major == 3 && i < sizeof(faults) / sizeof(faults[0]); i++)
		if (minor == faults[i].minor && patch >= faults[i].first && patch <= faults[i].last)
			return faults[i].hint;
	return NULL;
}

bool
zkl_etcd_version_checks_lease_keys(const char *version)
{
	int			major,
				minor,
				patch;

	if (sscanf(version, "%9d.%9d.%9d", &major, &minor, &patch) != 3 || major > 3)
		return true;
	return major == 3 &&
		(minor > 6 || (minor == 6 && patch >= 11) || (minor == 5 && patch >= 30) || (minor == 4 && patch >= 44));
}

/* N keys take about N * N microseconds (see doc/etcd.md), so this is 500 * sqrt(seconds). */
int
zkl_etcd_keys_warning_level(int seconds)
{
	int			keys = 0;

	while (keys * keys < seconds * 250000)
		keys += 100;
	return keys;
}
