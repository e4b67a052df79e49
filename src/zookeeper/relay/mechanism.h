/*-------------------------------------------------------------------------
 *
 * mechanism.h
 *	  A SASL mechanism, as the relay uses it.
 *
 * The client sends a token, and the server answers each token with one of its own, until the
 * mechanism is done. ZooKeeper has no security layer, so SASL has no part in the later requests.
 *
 * The functions run in a relay's thread, except obtain(). Several relays can exist at once.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_MECHANISM_H
#define ZKL_RELAY_MECHANISM_H

#include <stdatomic.h>
#include <stddef.h>
#include <time.h>

#include "common/hosts.h"
#include "zookeeper/relay/failure.h"

/* A ticket of Active Directory can have 48 kB. */
#define ZKL_TOKEN_MAX	65535

typedef struct ZklToken
{
	size_t		len;			/* 0 also if the server refused */
	char		bytes[ZKL_TOKEN_MAX + 1];	/* the server's has a terminator */
} ZklToken;

/* A ticket for one host. The ticket itself is in a cache of the Kerberos library. */
typedef struct ZklTicket
{
	char		host[ZKL_HOST_SIZE];
	char		principal[1024];	/* the server's; "" = not known */
	char		cache[ZKL_HOST_SIZE + 32];	/* "" = the default one */
	time_t		expires_at;		/* 0 = there is no ticket */
	bool		canonical_first;	/* try the host's canonical name before
									 * its literal one */
} ZklTicket;

typedef struct ZklTicketSource
{
	const char *keytab;			/* "" = use the default cache */
	const char *service;		/* zklock.krb_service_name */
	atomic_bool resolving;		/* obtain() is waiting for the name servers */
} ZklTicketSource;

typedef enum ZklSaslStep
{
	ZKL_SASL_FAILED,
	ZKL_SASL_CONTINUE,			/* send the token */
	ZKL_SASL_DONE				/* each side has proven its identity */
} ZklSaslStep;

typedef struct ZklMechanism
{
	/*
	 * Why this build lacks the mechanism, or NULL. If it is set, the
	 * functions are not.
	 */
	const char *missing;

	/*
	 * Replace a ticket, or leave the previous one usable and return false.
	 * This waits for the KDC, so only the thread of tickets.h calls it. NULL
	 * if the mechanism has no tickets.
	 */
	bool		(*obtain) (ZklTicketSource *source, ZklTicket *ticket, ZklFailure *failure);

	/*
	 * Do all that needs no network: read the password, or take the ticket for
	 * "host". Returns the state for the other functions and the first token,
	 * or NULL.
	 */
	void	   *(*start) (const char *credentials_file, const char *host, ZklToken *token, ZklFailure *failure);

	/*
	 * Replace the server's token with the next one to send. "round" counts
	 * the server's tokens from 0.
	 */
	ZklSaslStep (*step) (void *state, int round, ZklToken *token, ZklFailure *failure);

	/* Wipe and free the state. */
	void		(*end) (void *state);
} ZklMechanism;

extern const ZklMechanism zkl_digest_md5;
extern const ZklMechanism zkl_gssapi;

#endif							/* ZKL_RELAY_MECHANISM_H */
