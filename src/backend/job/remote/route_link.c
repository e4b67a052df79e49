/*-------------------------------------------------------------------------
 *
 * route_link.c
 *	  The steps of an attempt whose command runs in its target, through dblink.
 *
 * In every mode, an attempt first commits its token, and waits until no former attempt can commit any more. Only then
 * does it send the command. README.md shows why attempts never overlap, and remote.h lists the other files.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/spi.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/job/remote/remote.h"
#include "backend/link/server.h"
#include "backend/link/template.h"

/* The result of zk_fence_job. */
enum
{
	FORMER_PROCESS,
	FORMER_LOGIN,
	FORMER_FINISHED,
	FORMER_COLUMNS
};

static ZklTargetRow
last_tick(ZklRoute *route, const char *resource, TimestampTz *tick)
{
	ZklRemote  *remote = (ZklRemote *) route;
	ZklRows    *progress;

	zkl_remote_connect(remote);
	zkl_link_begin(&remote->link, "READ COMMITTED");
	progress = zkl_remote_add_progress(remote, resource);
	zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "COMMIT");
	return zkl_remote_read_progress(progress, tick);
}

static const char *
function_name(ZklRoute *route, const char *function)
{
	return psprintf("%s.%s", ((ZklRemote *) route)->target.schema, function);
}

/* The local transaction must hold no snapshot while the command runs. */
static void
end_reading(ZklRoute *route)
{
	SPI_commit();
}

static void
begin_attempt(ZklRemote *remote, const ZklCommand *command, int64 token, TimestampTz tick)
{
	ZklRemoteAttempt attempt = {.command = command, .token = token, .tick = tick};

	attempt.statements = zkl_statements_of(command);
	attempt.shown_tick = pstrdup(timestamptz_to_str(tick));
	remote->attempt = attempt;
	zkl_remote_connect(remote);
	(void) zkl_link_encode(&remote->link, command->source);
}

/*
 * Completes the transaction that presents the token. Then waits until no former attempt runs, or keeps a lock.
 * Returns the token of the latest attempt whose command has finished, or 0.
 */
static int64
commit_token(ZklRemote *remote)
{
	ZklLink    *link = &remote->link;
	ZklRows    *roles = zkl_link_add(link, 2, "SELECT session_user, current_setting('role')");
	ZklRows    *result = NULL;
	ZklRows    *search;
	int64		former[FORMER_COLUMNS] = {};

	if (remote->target.may_use_attempts)
		result = zkl_link_add(link, FORMER_COLUMNS, psprintf("SELECT process, login, finished FROM %s",
															 zkl_remote_step_call(remote, "enter")));
	search = zkl_remote_add_lock_search(remote);
	zkl_remote_run_and_end(remote, ZKL_REMOTE_PRESENT, "COMMIT");
	remote->attempt.session_user = quote_literal_cstr(roles->values[0][0]);
	remote->attempt.role = quote_literal_cstr(roles->values[0][1]);
	for (int i = 0; result != NULL && i < FORMER_COLUMNS; i++)
		former[i] = result->values[0][i] != NULL ? pg_strtoint64(result->values[0][i]) : 0;
	remote->attempt.former_process = former[FORMER_PROCESS];
	if (former[FORMER_PROCESS] != 0)
		zkl_remote_await_process(remote, former[FORMER_LOGIN]);
	zkl_remote_free_locks(remote, search);
	return former[FORMER_FINISHED];
}

/*
 * The command's own transaction takes the tick for good. It begins after this one, so its snapshot shows the work of
 * every former holder, in any isolation level. Its commit also takes this one to a standby.
 */
static bool
take_tick(ZklRoute *route, const ZklCommand *command, int64 token, TimestampTz tick)
{
	ZklRemote  *remote = (ZklRemote *) route;
	ZklLink    *link = &remote->link;
	ZklRows    *progress;
	ZklRows    *reopened = NULL;
	TimestampTz last;

	begin_attempt(remote, command, token, tick);
	zkl_remote_end_formers(remote);
	zkl_remote_begin(link);
	(void) zkl_link_add(link, 0, "SET LOCAL synchronous_commit = local");
	(void) zkl_link_add(link, 1, zkl_remote_presentation(remote, route->job, false));
	progress = zkl_remote_add_progress(remote, route->job);
	if (route->place.reopened != NULL)
		reopened = zkl_remote_add_progress(remote, route->place.reopened);
	(void) commit_token(remote);
	if (reopened != NULL && zkl_remote_read_progress(reopened, &last) == ZKL_ROW_HAS_PROGRESS &&
		last >= route->place.proof)
		return false;
	(void) zkl_remote_read_progress(progress, &last);
	if (last >= tick && !route->place.is_behind)
		return false;

	/* The plan has taken a done tick for a lost one, or the reverse. */
	if (last != route->planned_after)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("the last tick in the target of job \"%s\" has changed while the attempt began", route->job)));
	return true;
}

/* The guards of an older target would refuse the command after its first commit. */
static void
require_attempts(const ZklRemote *remote)
{
	if (!remote->target.has_attempts)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s has a version of zklock that runs only jobs in mode \"target\"", remote->label),
				 errhint("Install version 1.16 or later there, and run ALTER EXTENSION zklock UPDATE, or the file zklock-target.sql.")));
	if (!remote->target.may_use_attempts)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("in %s, the role of the user mapping cannot execute zk_fence_job", remote->label),
				 errhint("Grant the level \"fence\" there again, with %s.zk_grant.", remote->target.schema)));
}

/* In an older target, zk_fence_once would take a repeated tick for done, and the command would skip its work. */
static void
require_repetitions(ZklRemote *remote)
{
	static const char *const is_current =
		"SELECT string_to_array(coalesce("
		"    (SELECT extversion FROM pg_extension WHERE extname = 'zklock' AND extnamespace = {schema}::regnamespace), "
		"    substring(obj_description(to_regclass({schema} || '.zk_fence'), 'pg_class') "
		"      FROM '^zklock-target ([0-9]+[.][0-9]+)')), '.')::int[] >= '{1,17}'";
	ZklRows    *answer;

	zkl_remote_begin(&remote->link);
	answer = zkl_link_add(&remote->link, 1,
						  zkl_fill(is_current, "schema", quote_literal_cstr(remote->target.schema), NULL));
	zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "COMMIT");
	if (!zkl_is_true(zkl_only_value(answer)))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s has a version of zklock that cannot repeat a tick", remote->label),
				 errhint("Install version 1.17 or later there, and run ALTER EXTENSION zklock UPDATE, or the file zklock-target.sql.")));
}

/*
 * The token's commit waits for a synchronous standby. A former attempt that has finished is then as durable as this one
 * would be. Unlike an INSERT, the plain call cannot fail because it has waited for a former holder.
 */
static int64
enter(ZklRoute *route, const ZklCommand *command, int64 token, TimestampTz tick)
{
	ZklRemote  *remote = (ZklRemote *) route;
	ZklLink    *link = &remote->link;
	int64		finished;

	begin_attempt(remote, command, token, tick);
	require_attempts(remote);
	if (route->is_repeated)
		require_repetitions(remote);
	zkl_remote_end_formers(remote);
	zkl_remote_begin(link);
	(void) zkl_link_add(link, 0, "SET LOCAL lock_timeout = '10s'");
	(void) zkl_link_add(link, 0, zkl_remote_do("", zkl_remote_commit_durably));
	(void) zkl_link_add(link, 1, psprintf("SELECT %s.zk_fence_check(%s::text, " INT64_FORMAT "::int8)",
										  remote->target.schema, quote_literal_cstr(route->job), token));
	finished = commit_token(remote);
	zkl_remote_plan_blocks(remote);
	return finished;
}

static void
close_route(ZklRoute *route)
{
	zkl_remote_close((ZklRemote *) route);
}

static void
run(ZklRoute *route, const ZklCommand *command, int64 token, TimestampTz tick, ZklSession *session)
{
	ZklRemote  *remote = (ZklRemote *) route;

	zkl_session_begin_tick(session);
	if (remote->attempt.messages != NIL)
		zkl_remote_run_blocks(remote);
	else
		zkl_remote_run_transaction(remote);

	/* The next tick must not inherit the session of this one. */
	close_route(route);
}

ZklRoute *
zkl_route_through_link(const char *job, const char *server)
{
	ZklRemote  *remote = palloc0(sizeof(ZklRemote));

	zkl_server_check(server, ZKL_LINK_JOB);
	remote->context = CurrentMemoryContext;
	remote->server = server;
	remote->label = psprintf("the target on server \"%s\"", server);
	zkl_badge_key(zkl_name_as_utf8(job), remote->key);
	remote->route.job = job;
	remote->route.mode_hint = "The mode has changed during this call. Call the job again.";
	remote->route.check_command = zkl_statements_refuse_hidden_commit;
	remote->route.last_tick = last_tick;
	remote->route.function_name = function_name;
	remote->route.end_reading = end_reading;
	remote->route.take_tick = take_tick;
	remote->route.enter = enter;
	remote->route.run = run;
	remote->route.close = close_route;
	return &remote->route;
}
