/*-------------------------------------------------------------------------
 *
 * connection.c
 *	  The connection of a remote job, and its round trips.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "tcop/pquery.h"

#include "backend/job/remote/remote.h"
#include "backend/job/remote/target.h"
#include "backend/link/failure.h"
#include "backend/link/fence_schema.h"
#include "backend/link/step_timer.h"
#include "backend/reserve.h"
#include "common/clock.h"
#include "common/try.h"

/* How long a canceled command may go on, and how long the removal of a command's process may take. */
#define GRACE_SECONDS		1
#define REMOVAL_SECONDS		2

/*
 * How often, and for how long, a pool is asked for the session of a command that has succeeded. The rest of
 * REMOVAL_SECONDS is for terminating that session instead.
 */
#define MAX_DRAWS			100
#define DRAWING_MS			1000

/* A pool in session mode can make a second connection wait. */
#define TRIAL_SECONDS		2

/* ------------------------------------------------------------------------
 * Failures
 * ------------------------------------------------------------------------
 */

static void
step_context(void *arg)
{
	const ZklRemote *remote = arg;
	const ZklRemoteAttempt *attempt = &remote->attempt;

	if (remote->step == ZKL_REMOTE_PRESENT)
		zkl_target_explain_wait(remote->route.job);
	if (remote->step == ZKL_REMOTE_COMMAND)
		zkl_command_explain(attempt->command, attempt->shown_tick);
	if (remote->step == ZKL_REMOTE_COMMAND && geterrcode() == ERRCODE_ACTIVE_SQL_TRANSACTION &&
		!attempt->command->may_commit && zkl_statements_have(attempt->statements, ZKL_STATEMENT_ALONE))
		errhint("Such a statement needs the mode \"retry\" or \"no retry\".");
	if (remote->step == ZKL_REMOTE_COMMIT)
		errcontext("commit of tick %s in %s", attempt->shown_tick, remote->label);
	else
		errcontext("access to %s", remote->label);
}

static void
open_second(ZklRemote *remote)
{
	ZklLink		second = {.user = ZKL_LINK_JOB, .server = remote->server, .has_failed = remote->link.has_failed};

	remote->second = second;
	zkl_link_open(&remote->second, "zk_job_second");
}

/* Tries an action for a short time, without interrupts. Its error would hide the one that the caller has. */
static void
try_quietly(void (*action) (void *), ZklRemote *remote, int seconds)
{
	HOLD_INTERRUPTS();
	zkl_step_timer_start();
	zkl_step_begin_optional(seconds);
	if (!zkl_try(action, remote))
		FlushErrorState();
	(void) zkl_step_timer_stop();
	RESUME_INTERRUPTS();
}

static void
skip_result(void *arg)
{
	zkl_link_skip_result(&((ZklRemote *) arg)->link);
}

/* The command's own result can precede the end of the results. */
static void
skip_results(void *arg)
{
	if (!zkl_try(skip_result, arg))
		FlushErrorState();
	skip_result(arg);
}

/*
 * Terminates any other process whose latest statement has this attempt's badge. This is no step of its own, and it
 * leaves a transaction open on the link.
 */
static void
terminate_by_badge(const ZklRemote *remote, ZklLink *link)
{
	char	   *is_own = zkl_remote_fill_condition(remote, ZKL_BADGE_TOKEN " = {token} AND usename = session_user");
	ZklRows    *own;

	zkl_remote_begin_as_login(link);
	own = zkl_link_add(link, 1, psprintf("SELECT pid FROM " ZKL_OTHER_CLIENTS " AND %s", is_own));
	(void) zkl_link_add(link, 1, "SELECT pg_stat_clear_snapshot()");
	zkl_link_run(link);
	for (int i = 0; i < own->nrows; i++)
	{
		zkl_remote_add_signal(link, "pg_terminate_backend", own->values[i][0], is_own);
		zkl_link_run(link);
	}
}

static void
terminate_own(void *arg)
{
	ZklRemote  *remote = arg;

	if (remote->link.busy)
		open_second(remote);
	terminate_by_badge(remote, remote->link.busy ? &remote->second : &remote->link);
}

/*
 * Removes the process of a command that has failed outside a transaction block. It still runs if the command has caught
 * its cancel. Behind a pooler it is back in the pool, with the command's settings and advisory locks. If the link gets
 * that process again, the pooler discards it, because the link is closed during a transaction.
 */
static void
remove_process(ZklRemote *remote)
{
	remote->link.has_failed = true;
	try_quietly(skip_results, remote, GRACE_SECONDS);
	try_quietly(terminate_own, remote, REMOVAL_SECONDS);
}

/* For PG_CATCH. Closes the connection, and throws the completed error again. */
static void
fail(ZklRemote *remote, MemoryContext context)
{
	ErrorData  *error;
	bool		expired;

	zkl_reserve_use();
	error = zkl_take_error(context);

	/*
	 * The target need not notice the end of the connection during a
	 * statement. A commit is not canceled, because that would end its wait
	 * for a synchronous standby.
	 */
	if (remote->step != ZKL_REMOTE_COMMIT)
		zkl_link_cancel(&remote->link);
	expired = zkl_step_timer_stop();
	if (remote->step == ZKL_REMOTE_COMMAND && remote->attempt.messages != NIL)
		remove_process(remote);
	zkl_remote_close(remote);
	zkl_link_prefer_cancel(error);
	if (expired)
	{
		error->sqlerrcode = ERRCODE_CONNECTION_FAILURE;
		error->message = psprintf("%s has not answered within %d seconds", remote->label, ZKL_STEP_SECONDS);
		error->detail = NULL;
		error->hint = pstrdup("Check that the server responds, and that no transaction there has locked zk_fence.");
	}
	else if (!remote->link.has_connected && error->sqlerrcode != ERRCODE_QUERY_CANCELED)
	{
		error->message = psprintf("%s: %s", remote->label, error->message);
		zkl_link_explain_connecting(&remote->link, error);
	}
	ReThrowError(error);
}

/* ------------------------------------------------------------------------
 * Round trips
 * ------------------------------------------------------------------------
 */

static void
run_step(ZklRemote *remote, ZklRemoteStep step, void (*action) (ZklRemote *))
{
	ErrorContextCallback callback = {.previous = error_context_stack, .callback = step_context, .arg = remote};
	MemoryContext context = CurrentMemoryContext;

	remote->step = step;
	zkl_step_timer_start();
	PG_TRY();
	{
		error_context_stack = &callback;
		if (step == ZKL_REMOTE_ACCESS || step == ZKL_REMOTE_PRESENT)
			zkl_step_begin();
		else
			zkl_step_begin_unlimited();
		action(remote);
	}
	PG_CATCH();
	{
		fail(remote, context);
	}
	PG_END_TRY();
	(void) zkl_step_timer_stop();
}

static void
run_statements(ZklRemote *remote)
{
	zkl_link_run(&remote->link);
}

void
zkl_remote_run(ZklRemote *remote, ZklRemoteStep step)
{
	run_step(remote, step, run_statements);
}

void
zkl_remote_run_and_end(ZklRemote *remote, ZklRemoteStep step, const char *end)
{
	zkl_link_add_control(&remote->link, 0, end);
	remote->link.in_transaction = false;
	zkl_remote_run(remote, step);
}

void
zkl_remote_close(ZklRemote *remote)
{
	zkl_link_close(&remote->link);
	zkl_link_close(&remote->second);
}

/* ------------------------------------------------------------------------
 * Connecting
 * ------------------------------------------------------------------------
 */

enum
{
	FACT_SERVER_ENCODING,
	FACT_CLIENT_ENCODING,
	FACT_IS_READ_ONLY,
	FACT_MAY_WATCH,
	FACT_MAY_SEE_LOCKS,
	FACT_MAY_CANCEL,
	FACT_MAY_TERMINATE,
	FACT_MAY_UNLOCK,
	FACT_MAY_RESTORE,
	FACT_MAY_SEE_CLIENT,
	FACTS
};

#define MAY_READ(role, view)		"has_table_privilege(" role ", '" view "', 'SELECT')"

/* An extension can overload the name, as Citus does. PostgreSQL's own function has the lowest OID. */
#define MAY_CALL(role, function) \
	"coalesce((SELECT has_function_privilege(" role ", min(oid), 'EXECUTE') " \
	"  FROM pg_proc WHERE proname = '" function "'), false)"

/* The login role watches and signals, because only it can see its own processes. */
static const char *const find_facts =
"SELECT current_setting('server_encoding'), current_setting('client_encoding'), "
"  current_setting('transaction_read_only') = 'on', "
MAY_READ("session_user", "pg_stat_activity") " AND " MAY_READ("session_user", "pg_roles") " AND "
MAY_CALL("session_user", "pg_stat_get_activity") ", "
MAY_READ("session_user", "pg_locks") " AND " MAY_CALL("session_user", "pg_lock_status") ", "
MAY_CALL("session_user", "pg_cancel_backend") ", "
MAY_CALL("session_user", "pg_terminate_backend") ", "
MAY_CALL("current_user", "pg_advisory_unlock_all") ", "
MAY_READ("current_user", "pg_settings") " AND " MAY_CALL("current_user", "pg_show_all_settings") " AND "
MAY_READ("current_user", "pg_prepared_statements") " AND " MAY_CALL("current_user", "pg_prepared_statement") " AND "
MAY_CALL("current_user", "set_config") ", "
MAY_CALL("current_user", "inet_client_addr") " AND " MAY_CALL("current_user", "inet_client_port");

/* Any role that can create in zklock's schema could add a function of this name to an older target. */
static const char *const find_attempts =
"SELECT j.pronamespace::regnamespace, has_function_privilege(j.oid, 'EXECUTE') "
"FROM pg_proc j JOIN pg_proc c ON (c.pronamespace, c.proowner) = (j.pronamespace, j.proowner) "
"WHERE j.proname = 'zk_fence_job' AND j.proargtypes = '25 20 25' "
"  AND c.proname = 'zk_fence_check' AND c.proargtypes = '25 20'";

typedef struct Inspection
{
	ZklRows    *facts;
	ZklRows    *checks_client;
	ZklRows    *schemas;
	ZklRows    *attempts;
} Inspection;

static Inspection
inspect(ZklRemote *remote)
{
	ZklLink    *link = &remote->link;
	Inspection	found;

	zkl_remote_begin(link);
	found.facts = zkl_link_add(link, FACTS, find_facts);
	found.checks_client = zkl_link_add(link, 1, zkl_can_check_client);
	found.schemas = zkl_fence_schema_search(link);
	found.attempts = zkl_link_add(link, 2, find_attempts);
	zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "COMMIT");
	return found;
}

/*
 * The connection gets the target's own encoding, and the link converts. The target could not convert from each
 * encoding, and would fail the command at a notice that it cannot convert back. Returns false if nothing has changed.
 */
static bool
adopt_encoding(ZklRemote *remote, char **facts)
{
	ZklLink    *link = &remote->link;
	int			encoding = pg_char_to_encoding(facts[FACT_SERVER_ENCODING]);

	if (encoding < 0 ||
		(encoding == GetDatabaseEncoding() && encoding == pg_char_to_encoding(facts[FACT_CLIENT_ENCODING])))
		return false;
	(void) zkl_link_add(link, 0, psprintf("SET client_encoding = '%s'", pg_encoding_to_char(encoding)));
	zkl_remote_run(remote, ZKL_REMOTE_ACCESS);
	link->converts = true;
	link->encoding = encoding;
	return true;
}

/* A backend has one such connection at a time, because it runs no code of the user meanwhile. */
static void
open_link(ZklRemote *remote)
{
	zkl_link_open(&remote->link, "zk_job_target");
}

void
zkl_remote_connect(ZklRemote *remote)
{
	ZklLink    *link = &remote->link;
	ZklTargetFacts *target = &remote->target;
	Inspection	found;
	char	  **facts;

	if (link->connection != NULL)
		return;
	EnsurePortalSnapshotExists();
	zkl_link_check(remote->server, ZKL_LINK_JOB);
	memset(link, 0, sizeof(*link));
	link->user = ZKL_LINK_JOB;
	link->server = remote->server;
	run_step(remote, ZKL_REMOTE_ACCESS, open_link);
	found = inspect(remote);
	if (adopt_encoding(remote, found.facts->values[0]))
		found = inspect(remote);

	facts = found.facts->values[0];
	if (zkl_is_true(facts[FACT_IS_READ_ONLY]))
		ereport(ERROR,
				(errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
				 errmsg("%s is read-only", remote->label),
				 errhint("If it is a standby, name the primary in the foreign server, or name all hosts and add the option "
						 "target_session_attrs 'read-write'. Otherwise turn default_transaction_read_only off there.")));
	memset(target, 0, sizeof(*target));
	target->schema = MemoryContextStrdup(remote->context, zkl_fence_schema(found.schemas, remote->label));
	target->checks_client = zkl_is_true(zkl_only_value(found.checks_client));
	target->may_watch = zkl_is_true(facts[FACT_MAY_WATCH]);
	target->may_see_locks = zkl_is_true(facts[FACT_MAY_SEE_LOCKS]);
	target->may_cancel = zkl_is_true(facts[FACT_MAY_CANCEL]);
	target->may_terminate = zkl_is_true(facts[FACT_MAY_TERMINATE]);
	target->may_unlock = zkl_is_true(facts[FACT_MAY_UNLOCK]);
	target->may_restore = zkl_is_true(facts[FACT_MAY_RESTORE]);
	target->may_see_client = zkl_is_true(facts[FACT_MAY_SEE_CLIENT]);
	for (int i = 0; i < found.attempts->nrows; i++)
	{
		if (strcmp(found.attempts->values[i][0], target->schema) != 0)
			continue;
		target->has_attempts = true;
		target->may_use_attempts = zkl_is_true(found.attempts->values[i][1]);
	}
}

/* ------------------------------------------------------------------------
 * Poolers
 * ------------------------------------------------------------------------
 */

/* Does the target's process have this backend's socket as its client? */
static bool
is_direct(ZklRemote *remote)
{
	const char *own = zkl_link_own_address(&remote->link);
	ZklRows    *seen;

	if (own == NULL || !remote->target.may_see_client)
		return false;
	zkl_remote_begin(&remote->link);
	seen = zkl_link_add(&remote->link, 1, "SELECT concat(host(inet_client_addr()), ' ', inet_client_port())");
	zkl_remote_run_and_end(remote, ZKL_REMOTE_ACCESS, "COMMIT");
	return strcmp(zkl_only_value(seen), own) == 0;
}

/*
 * Two clients that take irregular turns keep two different processes, unless a pooler hands these out for each
 * transaction.
 */
static void
take_turns(ZklRemote *remote)
{
	ZklLink    *links[] = {&remote->link, &remote->second};
	int64		processes[] = {0, 0};

	open_second(remote);
	for (const char *turn = "0110100110010110"; *turn != '\0' && !remote->target.is_pooled; turn++)
	{
		int			i = *turn - '0';
		ZklRows    *process;

		zkl_link_begin(links[i], "READ COMMITTED");
		process = zkl_link_add(links[i], 1, "SELECT pg_catalog.pg_backend_pid()");
		zkl_link_end_reading(links[i]);
		zkl_link_run(links[i]);
		if (processes[i] == 0)
			processes[i] = zkl_only_number(process);
		remote->target.is_pooled = processes[i] != zkl_only_number(process) || processes[0] == processes[1];
	}
	zkl_link_close(&remote->second);
}

static void
try_turns(void *arg)
{
	take_turns(arg);
}

bool
zkl_remote_seems_pooled(ZklRemote *remote)
{
	if (is_direct(remote))
		return false;
	try_quietly(try_turns, remote, TRIAL_SECONDS);
	zkl_link_close(&remote->second);
	return remote->target.is_pooled;
}

/*
 * Begins transactions until one has the marked session, and leaves that one open. A pooler closes a session whose
 * client leaves during a transaction. If the pool keeps handing out others, the marked one is idle, and is terminated.
 */
static void
draw_used_session(void *arg)
{
	ZklRemote  *remote = arg;
	ZklLink    *link = &remote->link;
	const char *own_mark = zkl_remote_badge(remote, false);
	ZklTime		until = zkl_now() + ZKL_MS(DRAWING_MS);

	for (int draw = 0; draw < MAX_DRAWS && zkl_now() < until; draw++)
	{
		ZklRows    *mark;

		zkl_link_begin(link, "READ COMMITTED");
		mark = zkl_link_add(link, 1, "SELECT pg_catalog.current_setting('" ZKL_USED_SETTING "', true)");
		zkl_link_run(link);
		if (zkl_only_value(mark) != NULL && strcmp(zkl_only_value(mark), own_mark) == 0)
			return;
		zkl_link_rollback(link);
	}
	terminate_by_badge(remote, link);
}

void
zkl_remote_discard_session(ZklRemote *remote)
{
	remote->link.has_failed = true;
	try_quietly(draw_used_session, remote, REMOVAL_SECONDS);
}

void
zkl_remote_require_own_process(ZklRemote *remote, const char *detail)
{
	if (!is_direct(remote))
		run_step(remote, ZKL_REMOTE_ACCESS, take_turns);
	if (remote->target.is_pooled)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("the command of job \"%s\" cannot run through a pooler in transaction mode", remote->route.job),
				 errdetail_internal("%s", detail),
				 errhint("Connect the foreign server directly to the target, or to a pooler in session mode.")));
}
