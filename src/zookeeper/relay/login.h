/*-------------------------------------------------------------------------
 *
 * login.h
 *	  The start of a ZooKeeper connection: the session handshake, and then SASL.
 *
 * Together with the mechanisms, this is all code of the relay that parses the server's bytes. It
 * knows no sockets, so test/unit/fuzz_login.c can feed it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_LOGIN_H
#define ZKL_RELAY_LOGIN_H

#include <stdint.h>

#include "zookeeper/relay/mechanism.h"

typedef enum ZklSide
{
	ZKL_SIDE_LIBRARY,
	ZKL_SIDE_SERVER
} ZklSide;

typedef struct ZklLogin
{
	/*
	 * Transfer exactly "len" bytes. They return false if the connection has
	 * ended, and have then recorded the failure.
	 */
	bool		(*receive) (void *arg, ZklSide from, void *bytes, size_t len);
	bool		(*send) (void *arg, ZklSide to, const void *bytes, size_t len);
	void	   *arg;

	const char *server;			/* for messages */
	const ZklMechanism *mechanism;	/* NULL = no SASL */
	void	   *state;			/* from its start() */
	ZklToken   *token;			/* likewise */
	ZklFailure *failure;
} ZklLogin;

/*
 * Pass the library's handshake and the server's reply on, and authenticate. Returns true if the
 * library's requests may follow. If the session has expired, it returns false without a failure.
 */
extern bool zkl_login(const ZklLogin *login);

/* Each packet of ZooKeeper begins with its length, as such a number. */
static inline uint32_t
zkl_get_uint32(const void *bytes)
{
	const unsigned char *p = bytes;

	return (uint32_t) p[0] << 24 | (uint32_t) p[1] << 16 | (uint32_t) p[2] << 8 | p[3];
}

#endif							/* ZKL_RELAY_LOGIN_H */
