/*-------------------------------------------------------------------------
 *
 * mechanism.h
 *	  A SASL mechanism, as the relay uses it.
 *
 * The client sends a token, and the server answers each token with one of its own, until the
 * mechanism is done. ZooKeeper has no security layer, so SASL has no part in the later requests.
 *
 * The functions run in a relay's thread. Several relays can exist at once.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_MECHANISM_H
#define ZKL_RELAY_MECHANISM_H

#include <stddef.h>

#include "zookeeper/relay/failure.h"

/* A ticket of Active Directory can have 48 kB. */
#define ZKL_TOKEN_MAX	65535

typedef struct ZklToken
{
	size_t		len;			/* 0 also if the server refused */
	char		bytes[ZKL_TOKEN_MAX + 1];	/* the server's has a terminator */
} ZklToken;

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
	 * Do all that needs no ZooKeeper server: read the password, or get a
	 * ticket for "host". This may wait for the KDC. Returns the state for the
	 * other functions and the first token, or NULL.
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
