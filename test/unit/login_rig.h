/*-------------------------------------------------------------------------
 *
 * login_rig.h
 *	  Run the relay's login against bytes in memory, for test_login.c and fuzz_login.c.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_LOGIN_RIG_H
#define ZKL_LOGIN_RIG_H

#include <string.h>

#include "zookeeper/relay/login.h"

/* The library's handshake, with its length. */
#define RIG_HANDSHAKE_SIZE	49

typedef struct Rig
{
	/* by ZklSide */
	const char *unread[2];
	size_t		nunread[2];
	size_t		nsent[2];

	ZklFailure	failure;
} Rig;

static inline bool
rig_receive(void *arg, ZklSide from, void *bytes, size_t len)
{
	Rig		   *rig = arg;

	if (len > rig->nunread[from])
		return zkl_fail(&rig->failure, ZKL_TROUBLE_CONNECTION, "closed");
	memcpy(bytes, rig->unread[from], len);
	rig->unread[from] += len;
	rig->nunread[from] -= len;
	return true;
}

static inline bool
rig_send(void *arg, ZklSide to, const void *bytes, size_t len)
{
	static char copy[ZKL_TOKEN_MAX];
	Rig		   *rig = arg;

	/* The sanitizer checks both ends of this copy. */
	memcpy(copy, bytes, len);
	rig->nsent[to] += len;
	return true;
}

/* Log in to a server that sends these bytes and then closes the connection. Returns what zkl_login() does. */
static inline bool
rig_login(Rig *rig, const ZklMechanism *mechanism, const char *credentials_file, const void *bytes, size_t len)
{
	static const char handshake[RIG_HANDSHAKE_SIZE] = {0, 0, 0, RIG_HANDSHAKE_SIZE - 4};
	static ZklToken token;
	ZklLogin	login = {rig_receive, rig_send, rig, "zk1:2181", mechanism, NULL, &token, &rig->failure};
	bool		accepted;

	memset(rig, 0, sizeof(*rig));
	rig->unread[ZKL_SIDE_LIBRARY] = handshake;
	rig->nunread[ZKL_SIDE_LIBRARY] = sizeof(handshake);
	rig->unread[ZKL_SIDE_SERVER] = bytes;
	rig->nunread[ZKL_SIDE_SERVER] = len;
	if (mechanism == NULL)
		return zkl_login(&login);
	login.state = mechanism->start(credentials_file, "zk1", &token, &rig->failure);
	if (login.state == NULL)
		return false;
	accepted = zkl_login(&login);
	mechanism->end(login.state);
	return accepted;
}

#endif							/* ZKL_LOGIN_RIG_H */
