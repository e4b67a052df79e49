/*-------------------------------------------------------------------------
 *
 * hosts.h
 *	  zklock.hosts: which coordinator, and where.
 *
 *		127.0.0.1:2181,db2:2181/chroot		ZooKeeper, which may be said: zookeeper://
 *		zookeepers://zk1:2281,zk2:2281		ZooKeeper with TLS
 *		etcd://10.0.0.1:2379,10.0.0.2		etcd; also http://
 *		etcds://...							etcd with TLS; also https://
 *
 * The scheme stands before the first host. Others may repeat it, and may not have another.
 * Ports may be left out. Letter case of a scheme, blanks around an entry, a slash after an
 * entry and commas at the end are ignored. The setting keeps the text as it was written, so
 * that SHOW can be compared with the configuration; the functions here accept all spellings.
 * Pure, see lockname.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_HOSTS_H
#define ZKL_HOSTS_H

#include <stdbool.h>
#include <stddef.h>

typedef enum ZklScheme
{
	ZKL_SCHEME_ZOOKEEPER = 0,
	ZKL_SCHEME_ETCD,
	ZKL_SCHEME_ETCDS,
	ZKL_SCHEME_ZOOKEEPERS
} ZklScheme;

/* Who keeps the locks: etcd with and without TLS are one. */
typedef enum ZklCoordinatorKind
{
	ZKL_COORDINATOR_ZOOKEEPER = 0,
	ZKL_COORDINATOR_ETCD
} ZklCoordinatorKind;

#define ZKL_COORDINATOR_KINDS	2

#define ZKL_ETCD_MEMBERS_MAX	32
#define ZKL_ETCD_PORT			"2379"
#define ZKL_ZOOKEEPER_PORT		"2181"

/* A host's name or address, without brackets, and its port; with terminators. */
#define ZKL_HOST_SIZE	256
#define ZKL_PORT_SIZE	8

typedef struct ZklHostPort
{
	char		host[ZKL_HOST_SIZE];
	char		port[ZKL_PORT_SIZE];
} ZklHostPort;

/* Whose list is it? "*rest", unless NULL, becomes what stands behind the first scheme. */
extern ZklScheme zkl_hosts_scheme(const char *hosts, const char **rest);

extern ZklCoordinatorKind zkl_hosts_kind(const char *hosts);
extern bool zkl_hosts_use_tls(const char *hosts);

/*
 * Is it a list for its coordinator? If not, "reason" says in what way, as a fragment for a
 * detail. It quotes the entry at fault, and never a password.
 */
extern bool zkl_hosts_check_any(const char *hosts, char *reason, size_t size);

/*
 * Copy any text for a message, with *** in place of what may be a password: all before an @,
 * and the values of options after ; or ?. Returns whether something was replaced.
 */
extern bool zkl_hosts_redact(const char *hosts, char *buf, size_t size);

/* The list without schemes and without what is ignored, in at most as many bytes. */
extern void zkl_hosts_plain(const char *hosts, char *plain);

/* The entries of a list that was checked: how many, and the i-th. */
extern int	zkl_hosts_members(const char *hosts);
extern void zkl_hosts_member(const char *hosts, int i, ZklHostPort *member);

/* Write a checked list for another scheme, without a chroot. The old scheme's default port becomes the new one's. */
extern void zkl_hosts_rewrite(const char *hosts, ZklScheme scheme, char *buf, size_t size);

#endif							/* ZKL_HOSTS_H */
