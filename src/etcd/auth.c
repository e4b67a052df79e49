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

#include "etcd/internal.h"

#define AUTHENTICATE	"/etcdserverpb.Auth/Authenticate"

/* One call is sent again with another token at most this often. */
#define LOGINS_MAX		3

/* Use this token from now on; NULL = none. */
static void
set_token(Etcd *etcd, const char *token)
{
	free(etcd->token);
	etcd->token = token != NULL ? strdup(token) : NULL;
	if ((token != NULL && etcd->token == NULL) || !zkl_etcd_channel_set_token(etcd->channel, token))
		etcd_fail(etcd, "out of memory");
}

/* Leave the member. Blame the credentials only if etcd does. */
static void
login_failed(Etcd *etcd, const Answer *answer, ZklTime now)
{
	if (!zkl_etcd_wrong_password(answer->text))
	{
		snprintf(etcd->leaving, sizeof(etcd->leaving), "could not log in: %.150s", answer->text);
		return;
	}
	snprintf(etcd->leaving, sizeof(etcd->leaving), "etcd refuses the user in zklock.credentials_file: %.130s", answer->text);
	etcd->leaving_cause = ZKL_TROUBLE_LOGIN;
	etcd->retry_at = now + RETRY_PERIOD;
}

static void
on_login(Etcd *etcd, Call *call, const Answer *answer, ZklTime now)
{
	Zklock__Etcd__AuthenticateResponse *response = NULL;

	(void) call;
	etcd->authenticating = false;
	if (answer->outcome == ZKL_ETCD_DONE)
		response = zklock__etcd__authenticate_response__unpack(&etcd->arena.allocator, answer->len,
															   answer->bytes);
	if (response == NULL && !zkl_etcd_needs_no_login(answer->text))
	{
		login_failed(etcd, answer, now);
		return;
	}

	/*
	 * Before 3.4.28 and 3.5.10, etcd checks a token even when authentication
	 * is disabled.
	 */
	set_token(etcd, response != NULL ? response->token : NULL);
	etcd_trouble(etcd, ZKL_TROUBLE_LOGIN, "");
	etcd->logins++;
	etcd->login_answered = now;
	etcd_logged_in(etcd, now);
}

/*
 * Start a login on the connection for calls, unless one is in progress. The caller has checked
 * that there is a credentials file. Either etcd_logged_in() follows, or the member is left.
 */
void
etcd_login(Etcd *etcd, ZklTime now)
{
	Zklock__Etcd__AuthenticateRequest request = ZKLOCK__ETCD__AUTHENTICATE_REQUEST__INIT;
	char		line[ZKL_CREDENTIALS_SIZE];
	const char *wrong;

	if (etcd->authenticating)
		return;
	wrong = zkl_credentials_read(etcd->target.credentials_file, line);
	if (wrong != NULL)
	{
		snprintf(etcd->leaving, sizeof(etcd->leaving), "zklock.credentials_file %s", wrong);
		etcd->leaving_cause = ZKL_TROUBLE_CREDENTIALS_FILE;
		return;
	}
	etcd_trouble(etcd, ZKL_TROUBLE_CREDENTIALS_FILE, "");
	request.password = strchr(line, ':') + 1;
	*strchr(line, ':') = '\0';
	request.name = line;
	snprintf(etcd->user, sizeof(etcd->user), "%s", line);

	/* Before 3.4.28, etcd refuses a login that carries an expired token. */
	(void) zkl_etcd_channel_set_token(etcd->channel, NULL);
	etcd_call(etcd, etcd_call_new(etcd, on_login), AUTHENTICATE, &request.base, now);
	explicit_bzero(line, sizeof(line));
	etcd->authenticating = true;
	etcd->login_sent = now;
}

/* Does the credentials file name another user than the one that has logged in? */
static bool
user_has_changed(const Etcd *etcd)
{
	char		line[ZKL_CREDENTIALS_SIZE];
	size_t		len = strlen(etcd->user);
	bool		changed = zkl_credentials_read(etcd->target.credentials_file, line) == NULL &&
		(strncmp(line, etcd->user, len) != 0 || line[len] != ':');

	explicit_bzero(line, sizeof(line));
	return changed;
}

/* Returns true if the call was refused, and should be sent again with a newer token. */
bool
etcd_login_may_help(Etcd *etcd, const Call *call, const Answer *answer)
{
	if (etcd->target.credentials_file[0] == '\0' || !etcd_was_refused(answer) ||
		call->answered == on_login || call->logins >= LOGINS_MAX)
		return false;
	if (zkl_etcd_wants_token(answer->code, answer->text))
		return true;

	/*
	 * "Permission denied" may concern another user than the one in the file:
	 * an earlier one, or, without a token, the common name of the client
	 * certificate.
	 */
	return answer->code == ZKL_ETCD_CODE_DENIED &&
		(call->login != etcd->logins || etcd->authenticating || etcd->token == NULL ||
		 user_has_changed(etcd));
}

/* Returns the time limit of the login in progress: T/2, and one heartbeat period of slack. */
ZklTime
etcd_login_until(const Etcd *etcd)
{
	return etcd->login_sent + etcd->lease.timeout / 2 + etcd->lease.timeout / 16;
}
