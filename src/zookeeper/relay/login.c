/*-------------------------------------------------------------------------
 *
 * login.c
 *	  The start of a ZooKeeper connection: the session handshake, and then SASL.
 *
 * The packets, after their length of 4 bytes:
 *
 *	handshake reply	version (4), timeout (4), session (8), password (4 + 16), read-only (1, optional)
 *	SASL request	xid (4), operation (4), token (4 + its length)
 *	SASL reply		xid (4), zxid (8), error (4), token (4 + its length, which is -1 for none)
 *
 * A handshake renews the session, even if the server then refuses the credentials. The library
 * therefore gets the reply at once, so that ../connection.c counts the handshake and ends a session in
 * which nothing else passes. Its requests wait in its socket until SASL has ended.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/relay/login.h"

#include <arpa/inet.h>
#include <string.h>

#define HANDSHAKE_MIN		20
#define HANDSHAKE_MAX		124
#define REPLY_HEADER_SIZE	16
#define OPERATION_SASL		102
#define NO_TOKEN			UINT32_MAX

/* Kerberos needs three. */
#define ROUNDS_MAX			3

/* Pass on the handshake or its reply. "*timeout" is meaningful for the reply. */
static bool
pass_handshake(const ZklLogin *login, ZklSide from, ZklSide to, uint32_t *timeout)
{
	char		packet[4 + HANDSHAKE_MAX];
	uint32_t	len;
	bool		passed;

	if (!login->receive(login->arg, from, packet, 4))
		return false;
	len = zkl_get_uint32(packet);

	/* A TLS alert begins with its type and the protocol's major version. */
	if (len >> 16 == 0x1503)
		return zkl_fail(login->failure, ZKL_TROUBLE_CONNECTION,
						"%s expects TLS: begin zklock.hosts with zookeepers://", login->server);
	if (len < HANDSHAKE_MIN || len > HANDSHAKE_MAX)
		return zkl_fail(login->failure, ZKL_TROUBLE_CONNECTION, "%s is not a ZooKeeper server", login->server);

	passed = login->receive(login->arg, from, packet + 4, len) && login->send(login->arg, to, packet, 4 + len);
	*timeout = passed ? zkl_get_uint32(packet + 8) : 0;

	/* The packet has the session's password. */
	explicit_bzero(packet, sizeof(packet));
	return passed;
}

static bool
send_token(const ZklLogin *login)
{
	const ZklToken *token = login->token;
	uint32_t	header[] = {htonl(12 + token->len), 0, htonl(OPERATION_SASL), htonl(token->len)};

	return login->send(login->arg, ZKL_SIDE_SERVER, header, sizeof(header)) &&
		login->send(login->arg, ZKL_SIDE_SERVER, token->bytes, token->len);
}

static bool
malformed(const ZklLogin *login)
{
	return zkl_fail(login->failure, ZKL_TROUBLE_CONNECTION, "%s sent a malformed SASL reply", login->server);
}

/* Read a SASL reply. If that is a refusal, "*refused" is set and the token is empty. */
static bool
receive_token(const ZklLogin *login, bool *refused)
{
	ZklToken   *token = login->token;
	char		header[4 + REPLY_HEADER_SIZE + 4];
	uint32_t	len;

	token->len = 0;
	token->bytes[0] = '\0';
	if (!login->receive(login->arg, ZKL_SIDE_SERVER, header, 4 + REPLY_HEADER_SIZE))
		return false;
	*refused = zkl_get_uint32(header + 16) != 0;
	if (*refused)
		return true;
	if (zkl_get_uint32(header) < REPLY_HEADER_SIZE + 4 || zkl_get_uint32(header + 4) != 0)
		return malformed(login);
	if (!login->receive(login->arg, ZKL_SIDE_SERVER, header + 20, 4))
		return false;
	len = zkl_get_uint32(header + 20) == NO_TOKEN ? 0 : zkl_get_uint32(header + 20);
	if (len > ZKL_TOKEN_MAX || zkl_get_uint32(header) != REPLY_HEADER_SIZE + 4 + len)
		return malformed(login);
	token->len = len;
	token->bytes[len] = '\0';
	return login->receive(login->arg, ZKL_SIDE_SERVER, token->bytes, len);
}

static bool
authenticate(const ZklLogin *login)
{
	ZklSaslStep step = ZKL_SASL_CONTINUE;
	ZklFailure	failure = {0};
	bool		refused = false;

	for (int round = 0; round < ROUNDS_MAX && step == ZKL_SASL_CONTINUE && !refused; round++)
	{
		if (!send_token(login) || !receive_token(login, &refused))
			return false;
		step = login->mechanism->step(login->state, round, login->token, &failure);
	}
	if (step == ZKL_SASL_DONE && !refused)
		return true;
	zkl_fail(&failure, ZKL_TROUBLE_LOGIN, "the server refused the SASL credentials; its log says why");
	return zkl_fail(login->failure, failure.cause, "%s: %s", login->server, failure.text);
}

bool
zkl_login(const ZklLogin *login)
{
	uint32_t	timeout = 0;

	/* The timeout of an expired session is 0. */
	return pass_handshake(login, ZKL_SIDE_LIBRARY, ZKL_SIDE_SERVER, &timeout) &&
		pass_handshake(login, ZKL_SIDE_SERVER, ZKL_SIDE_LIBRARY, &timeout) &&
		timeout != 0 && (login->mechanism == NULL || authenticate(login));
}
