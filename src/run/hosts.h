/*-------------------------------------------------------------------------
 *
 * hosts.h
 *	  The hosts of a connection string, and which of them have failed.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_HOSTS_H
#define ZKL_RUN_HOSTS_H

#include <libpq-fe.h>

/* libpq's three parallel lists. */
typedef enum HostList
{
	LIST_HOST,
	LIST_HOSTADDR,
	LIST_PORT,
	HOST_LISTS
} HostList;

typedef struct Hosts
{
	int			count;			/* 0 before the first attempt to connect */
	bool		in_order;		/* libpq tries them from first to last */
	int			excluded_count;
	bool	   *excluded;
	int			refused_count;
	bool	   *refused;		/* the host has refused the login */
	char	   *lists[HOST_LISTS];	/* comma-separated, or empty */
} Hosts;

/* Reads the lists from the first connection, also a failed one. It has applied the environment and the service. */
extern void hosts_read(Hosts *hosts, PGconn * pg);
extern void hosts_free(Hosts *hosts);

/*
 * Excludes the host of this connection. If it has failed, that includes the hosts that libpq has
 * tried before. At least one host must be left before the call.
 */
extern void hosts_exclude(Hosts *hosts, const PGconn * pg);

/* Notes that the host of this failed connection has refused the login. Call it before hosts_exclude(). */
extern void hosts_note_refusal(Hosts *hosts, const PGconn * pg);
extern void hosts_forget_refusals(Hosts *hosts);

/* Includes all hosts again, except those with a noted refusal. */
extern void hosts_include(Hosts *hosts);

/* Returns a list without the excluded hosts, or NULL if the original applies. The caller frees it. */
extern char *hosts_remaining(const Hosts *hosts, HostList list);

#endif							/* ZKL_RUN_HOSTS_H */
