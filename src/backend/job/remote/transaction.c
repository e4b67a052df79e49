/*-------------------------------------------------------------------------
 *
 * transaction.c
 *	  Run a job's command in one transaction of its target.
 *
 * The transaction has the target's default isolation level. It holds the job's resource from before the work to its
 * end, so a successor's token waits for it. zklock's own settings end with it.
 *
 * COMMIT is a round trip of its own, and the link checks the lock before each round trip. A target that has not
 * noticed the end of the connection therefore cannot commit. Whatever could take long runs before that check.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "backend/guard/guard.h"
#include "backend/job/remote/remote.h"
#include "backend/job/remote/target.h"
#include "backend/link/template.h"
#include "common/keepalives.h"

/*
 * Follows the presentation of the token, which has set the keepalives unless the target has its own. TCP sends
 * none while a reply is unacknowledged, so tcp_user_timeout covers that case. This caller reads replies at once.
 */
static const char *const watch_caller =
"IF " ZKL_IS("tcp_keepalives_idle", CppAsString2(ZKL_KEEPALIVES_SECONDS))
"  AND " ZKL_IS("tcp_user_timeout", "0") " THEN "
"  SET LOCAL tcp_user_timeout = " CppAsString2(ZKL_USER_TIMEOUT_MS) "; "
"END IF;\n";

/* The attempt has found the tick free, and has committed its token since. Only an operator can have recorded it. */
static const char *const refuse_taken_tick =
"IF NOT is_free THEN "
"  RAISE serialization_failure USING MESSAGE = 'the tick was recorded while the attempt began'; "
"END IF;\n";

/* A pooler can hide a failover since the token's commit. The new tick would cover those that the target has lost. */
static const char *const refuse_lost_tick =
"IF ({schema}.zk_fence_once_last({job}::pg_catalog.text) OPERATOR(pg_catalog.>=) {last}) IS NOT TRUE THEN "
"  RAISE serialization_failure USING MESSAGE = 'the target has lost a tick while the attempt began'; "
"END IF;\n";

/*
 * The token takes the transaction's snapshot. Returns how many of the command's statements must precede that: those
 * up to the last LOCK or choice of an isolation level, as long as none takes a snapshot itself.
 */
static int
count_early(const List *statements)
{
	int			count = 0;

	for (int i = 0; i < list_length(statements); i++)
	{
		const ZklStatement *statement = list_nth(statements, i);

		if (statement->kind != ZKL_STATEMENT_EARLY)
			break;
		if (IsA(statement->node, LockStmt) || zkl_statement_sets_isolation(statement))
			count = i + 1;
	}
	return count;
}

static void
add_presentation(StringInfo body, const ZklRemote *remote, const char *resource, bool takes_tick)
{
	appendStringInfo(body, "%s INTO is_free;\n%s", zkl_remote_presentation(remote, resource, takes_tick),
					 takes_tick ? refuse_taken_tick : "");
}

/* Presents the token, and records now what the commit will make true. The command could make it read-only later. */
static void
add_token(ZklRemote *remote)
{
	ZklLink    *link = &remote->link;
	bool		has_target = !remote->attempt.command->may_commit;
	const ZklTickPlace *place = &remote->route.place;
	StringInfo	body = makeStringInfo();

	if (has_target && remote->route.planned_after != DT_NOBEGIN)
		appendStringInfoString(body, zkl_fill(refuse_lost_tick, "schema", remote->target.schema,
											  "job", quote_literal_cstr(remote->route.job),
											  "last", zkl_remote_tick_literal(remote->route.planned_after), NULL));
	add_presentation(body, remote, remote->route.job, has_target && !place->is_behind);
	if (has_target && place->reopened != NULL)
		add_presentation(body, remote, place->reopened, true);
	if (!has_target)
		appendStringInfo(body, "PERFORM %s;\n", zkl_remote_step_call(remote, "finish"));
	appendStringInfo(body, "%s%s", watch_caller, zkl_remote_prepare_session("LOCAL"));
	(void) zkl_link_add(link, 0, zkl_remote_do("is_free pg_catalog.bool;", zkl_remote_as_own_role(remote, body->data)));
}

static void
add_text(ZklLink *link, const char *text)
{
	if (text != NULL)
		(void) zkl_link_add(link, 0, psprintf("%s\n", text));
}

/*
 * Adds the command's first statements, and then the token. That needs to write, and turns notices off, so the command's
 * own choices of those two are repeated after it.
 */
static void
add_beginning(ZklRemote *remote, int early)
{
	ZklLink    *link = &remote->link;
	const char *access_mode = NULL;
	const char *notices = NULL;

	(void) zkl_link_add(link, 0, psprintf("%s BEGIN", zkl_remote_badge(remote, false)));
	zkl_remote_add_idle_limit(link);
	if (remote->target.checks_client)
		(void) zkl_link_add(link, 0, "SET LOCAL client_connection_check_interval = '" ZKL_CLIENT_CHECK_INTERVAL "'");
	for (int i = 0; i < early; i++)
	{
		const ZklStatement *statement = list_nth(remote->attempt.statements, i);

		add_text(link, statement->text);
		if (zkl_statement_access_mode(statement) != NULL)
			access_mode = zkl_statement_access_mode(statement);
		if (zkl_statement_sets(statement, "client_min_messages"))
			notices = statement->text;
	}
	if (access_mode != NULL)
		add_text(link, "SET TRANSACTION READ WRITE");
	add_token(remote);
	add_text(link, access_mode);
	add_text(link, notices);
}

/* Each statement has a DO of its own, so that statement_timeout applies to it alone. */
static void
add_statement(ZklRemote *remote, const ZklStatement *statement)
{
	char	   *body = zkl_remote_dynamic(remote, statement);

	if (zkl_statement_resets_all(statement))
		body = psprintf("%s%s", body, zkl_remote_prepare_session("LOCAL"));
	(void) zkl_link_add(&remote->link, 0, zkl_remote_do("", body));
}

/* Does what COMMIT would do slowly, and removes what the command could use against the tick or the next one. */
static void
add_end_of_command(ZklRemote *remote)
{
	ZklLink    *link = &remote->link;

	(void) zkl_link_add(link, 0, "SET CONSTRAINTS ALL IMMEDIATE");
	(void) zkl_link_add(link, 0, "CLOSE ALL");
	(void) zkl_link_add(link, 0, "DISCARD TEMP");
	(void) zkl_link_add(link, 0, psprintf("SET session_authorization = %s", remote->attempt.session_user));
	(void) zkl_link_add(link, 0, psprintf("SET role = %s", remote->attempt.role));
	(void) zkl_link_add(link, 0, zkl_remote_do("", zkl_remote_commit_durably));
	zkl_remote_add_idle_limit(link);
}

void
zkl_remote_run_transaction(ZklRemote *remote)
{
	const ZklRemoteAttempt *attempt = &remote->attempt;
	int			early = count_early(attempt->statements);
	const char *reopened = remote->route.place.reopened;
	ZklRows    *progress = NULL;
	TimestampTz expected = reopened != NULL ? remote->route.place.proof : attempt->tick;
	TimestampTz recorded = expected;

	add_beginning(remote, early);
	for (int i = early; i < list_length(attempt->statements); i++)
		add_statement(remote, list_nth(attempt->statements, i));
	add_end_of_command(remote);
	if (!attempt->command->may_commit)
		progress = zkl_remote_add_last_tick(remote, reopened != NULL ? reopened : remote->route.job);
	zkl_remote_run(remote, ZKL_REMOTE_COMMAND);
	if (progress != NULL)
		(void) zkl_remote_read_progress(progress, &recorded);
	if (recorded != expected)
		zkl_target_raise_missing_tick(remote->route.job, attempt->tick);

	/*
	 * After this check, an error can no longer rule out that the tick is
	 * done. The next transaction stays open until the connection ends. A
	 * pooler therefore discards the session, with the command's settings and
	 * advisory locks. The badge comes last, so that a successor finds the
	 * idle process, but does not cancel the commit.
	 */
	zkl_guard_check();
	remote->route.may_have_committed = true;
	zkl_remote_run_and_end(remote, ZKL_REMOTE_COMMIT,
						   psprintf(ZKL_LAST_COMMIT "%s", zkl_badge_text(remote->key, attempt->token, false)));
}
