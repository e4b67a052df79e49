/*-------------------------------------------------------------------------
 *
 * version.h
 *	  What is known of versions of etcd that whoever runs one had better know.
 *
 * Pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_VERSION_H
#define ZKL_ETCD_VERSION_H

#include <stdbool.h>

/*
 * Returns the known faults of this version, the worst first, and what to do; or NULL if none is
 * known. The next call overwrites the text.
 */
extern const char *zkl_etcd_version_hint(const char *version);

/* Returns what to use instead of this version in production, as a constant; or NULL if it is recommended. */
extern const char *zkl_etcd_version_advice(const char *version);

/*
 * Does this version check every key of a lease for each put by a user other than root? Moving keys to
 * another lease then takes quadratic time. Returns true if the version is not known.
 */
extern bool zkl_etcd_version_checks_lease_keys(const char *version);

/*
 * Returns half the number of keys that busy members of such a version can move before the lease lapses,
 * with a session timeout of so many seconds.
 */
extern int	zkl_etcd_keys_warning_level(int seconds);

#endif							/* ZKL_ETCD_VERSION_H */
