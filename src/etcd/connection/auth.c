/*-------------------------------------------------------------------------
 *
 * auth.c
 *	  Logins to etcd, and the token that goes with each call.
 *
 * With a credentials file, the worker logs in on each connection, and again whenever etcd
 * refuses the token. A token expires, is lost when its member restarts, and becomes invalid
 * when users or roles change or authentication is disabled. etcd has not executed a call that
 * it refuses for its token, so members.c holds the call back and sends it again.
 *
 * A login is slower than other calls, because etcd computes a bcrypt hash for it. It may take
 * half the session timeout, and the time limits of other calls are suspended meanwhile.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "etcd/connection/connection.h"

/* One call is sent again with another token at most this often. */
#define LOGINS_MAX		3

/*
 * Let surveys present this token instead of the session's; NULL ends that. A restarted member has forgotten
 * the session's token, but all members learn the token of a login that follows.
 */
void
etcd_set_survey_token(Connection *conn, const char *token)
{
	free(conn->auth.survey_token);
	conn->auth.survey_token = token != NULL ? strdup(token) : NULL;
}

/* Use this token from now on; NULL = none. */
static void
set_token(Connection *conn, const char *token)
{
	etcd_set_survey_token(conn, NULL);
	free(conn->auth.token);
	conn->auth.token = token != NULL ? strdup(token) : NULL;
	if ((token != NULL && conn->auth.token == NULL) || !zkl_etcd_channel_set_token(conn->channel, token))
		etcd_fail(conn->reporter, "out of memory");
}

/* Leave the member. Blame the credentials only if etcd does. */
static void
login_failed(Connection *conn, const Answer *answer, ZklTime now)
{
	if (!zkl_etcd_wrong_password(answer->text))
	{
		snprintf(conn->leaving, sizeof(conn->leaving), "could not log in: %.150s", answer->text);
		return;
	}
	snprintf(conn->leaving, sizeof(conn->leaving), "etcd refuses the user in zklock.credentials_file: %.130s",
			 answer->text);
	conn->leaving_cause = ZKL_TROUBLE_LOGIN;
	conn->retry_at = now + RETRY_PERIOD;
}

static void
on_login(Connection *conn, Request *call, const Answer *answer, ZklTime now)
{
	Zklock__Etcd__AuthenticateResponse *response = NULL;

	(void) call;
	conn->auth.authenticating = false;
	if (answer->outcome == ZKL_ETCD_DONE)
		response = zklock__etcd__authenticate_response__unpack(&conn->arena.allocator, answer->len,
															   answer->bytes);
	if (response == NULL && !zkl_etcd_needs_no_login(answer->text))
	{
		login_failed(conn, answer, now);
		return;
	}

	/*
	 * Before 3.4.28 and 3.5.10, etcd checks a token even when authentication
	 * is disabled.
	 */
	set_token(conn, response != NULL ? response->token : NULL);
	etcd_trouble(conn->reporter, ZKL_TROUBLE_LOGIN, "");
	conn->auth.logins++;
	conn->auth.login_answered = now;
	conn->auth.login_took = now - conn->auth.login_sent;
	etcd_logged_in(conn, now);
}

/*
 * Make a login request from the credentials file. Returns NULL, or what is wrong with the file. The
 * request points into "line", which the caller must wipe.
 */
const char *
etcd_login_request(const Connection *conn, char line[ZKL_CREDENTIALS_SIZE], Zklock__Etcd__AuthenticateRequest * request)
{
	const char *wrong = zkl_credentials_read(conn->target->credentials_file, line);

	if (wrong != NULL)
		return wrong;
	request->password = strchr(line, ':') + 1;
	*strchr(line, ':') = '\0';
	request->name = line;
	return NULL;
}

/*
 * Start a login on the connection for calls, unless one is in progress. The caller has checked
 * that there is a credentials file. Either etcd_logged_in() follows, or the member is left.
 */
void
etcd_login(Connection *conn, ZklTime now)
{
	Zklock__Etcd__AuthenticateRequest request = ZKLOCK__ETCD__AUTHENTICATE_REQUEST__INIT;
	char		line[ZKL_CREDENTIALS_SIZE];
	const char *wrong;

	if (conn->auth.authenticating)
		return;
	wrong = etcd_login_request(conn, line, &request);
	if (wrong != NULL)
	{
		snprintf(conn->leaving, sizeof(conn->leaving), "zklock.credentials_file %s", wrong);
		conn->leaving_cause = ZKL_TROUBLE_CREDENTIALS_FILE;
		return;
	}
	etcd_trouble(conn->reporter, ZKL_TROUBLE_CREDENTIALS_FILE, "");
	snprintf(conn->auth.user, sizeof(conn->auth.user), "%s", line);

	/* Before 3.4.28, etcd refuses a login that carries an expired token. */
	(void) zkl_etcd_channel_set_token(conn->channel, NULL);
	etcd_request_send(conn, etcd_request_new(conn, on_login, sizeof(Request)), AUTHENTICATE, &request.base, now);
	explicit_bzero(line, sizeof(line));
	conn->auth.authenticating = true;
	conn->auth.login_sent = now;
}

/* Does the credentials file name another user than the one that has logged in? */
static bool
user_has_changed(const Connection *conn)
{
	char		line[ZKL_CREDENTIALS_SIZE];
	size_t		len = strlen(conn->auth.user);
	bool		changed = zkl_credentials_read(conn->target->credentials_file, line) == NULL &&
		(strncmp(line, conn->auth.user, len) != 0 || line[len] != ':');

	explicit_bzero(line, sizeof(line));
	return changed;
}

/* Returns true if the call was refused, and should be sent again with a newer token. */
bool
etcd_login_may_help(Connection *conn, const Request *call, const Answer *answer)
{
	if (conn->target->credentials_file[0] == '\0' || !etcd_was_refused(answer) ||
		call->handler == on_login || call->logins >= LOGINS_MAX)
		return false;
	if (zkl_etcd_wants_token(answer->code, answer->text))
		return true;

	/*
	 * "Permission denied" may concern another user than the one in the file:
	 * an earlier one, or, without a token, the common name of the client
	 * certificate.
	 */
	return answer->code == ZKL_ETCD_CODE_DENIED &&
		(call->login != conn->auth.logins || conn->auth.authenticating || conn->auth.token == NULL ||
		 user_has_changed(conn));
}

/* Returns true unless the latest login was so slow that another one beside it could cost the lease. */
bool
etcd_login_is_quick(const Connection *conn)
{
	return conn->auth.login_took <= conn->timeout / 16;
}

/* Returns the time limit of the login in progress: T/2, and one heartbeat period of slack. */
ZklTime
etcd_login_until(const Connection *conn)
{
	return conn->auth.login_sent + conn->timeout / 2 + conn->timeout / 16;
}
