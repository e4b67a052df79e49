/*-------------------------------------------------------------------------
 *
 * block.c
 *	  Run a job's command that can commit in its target.
 *
 * The command becomes the body of a DO statement, its block. The block checks the token before the work, and its
 * badge lasts through all commits. No state is needed from an earlier message, so any pooler will do.
 *
 * A statement such as VACUUM cannot be in a block. The badge of the block before it then announces it, and the
 * connection counts as running until the statement replaces that text. That needs a process of its own.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/memutils.h"

#include "backend/fence/job_rows.h"
#include "backend/job/remote/remote.h"
#include "backend/link/template.h"

/* zklock's own transactions must not depend on the command's defaults. */
#define OWN_TRANSACTION		"COMMIT; SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE;\n"

/* The settings that the session has from a pooler, or from the link. */
static const char *const save_settings =
"zklock_settings pg_catalog.text[] := ARRAY(SELECT ARRAY[name, setting] FROM pg_catalog.pg_settings "
"  WHERE source OPERATOR(pg_catalog.=) 'session' AND context OPERATOR(pg_catalog.=) 'user' "
"    AND NOT pg_catalog.starts_with(name, 'transaction_')); "
"zklock_name pg_catalog.text;";

/* Follows the step "begin", and adds the custom ones if the target has listed them. */
static const char *const save_custom_settings =
"IF pg_catalog.current_setting('" ZKL_CUSTOM_SETTING "', true) OPERATOR(pg_catalog.<>) '' THEN "
"  zklock_settings := zklock_settings OPERATOR(pg_catalog.||) ARRAY("
"    SELECT ARRAY[name, pg_catalog.current_setting(name)] "
"    FROM pg_catalog.unnest(" ZKL_SETTING(ZKL_CUSTOM_SETTING) "::pg_catalog.text[]) name); "
"END IF;\n";

static const char *const restore_settings =
"PERFORM pg_catalog.set_config(zklock_settings[i][1], zklock_settings[i][2], false) "
"FROM pg_catalog.generate_subscripts(zklock_settings, 1) i; "
"FOREACH zklock_name IN ARRAY ARRAY(SELECT name FROM pg_catalog.pg_prepared_statements "
"  WHERE from_sql AND prepare_time OPERATOR(pg_catalog.>=) pg_catalog.statement_timestamp()) "
"LOOP EXECUTE pg_catalog.format('DEALLOCATE %I', zklock_name); END LOOP;\n";

static void
add_message(ZklRemote *remote, bool announces, const char *statement)
{
	ZklRemoteAttempt *attempt = &remote->attempt;

	attempt->messages = lappend(attempt->messages, psprintf("%s %s\n", zkl_remote_badge(remote, announces), statement));
}

/*
 * Checks the token, and records the process, in a transaction of its own. The work begins in a new one, which has no
 * snapshot yet. A crash would end the process too, so that record need not reach a standby.
 */
static char *
opening(const ZklRemote *remote, bool saves_settings)
{
	return zkl_fill(OWN_TRANSACTION ZKL_BECOME_LOGIN "; SET LOCAL role = {role}; "
					"SET LOCAL synchronous_commit = local; PERFORM {begin};\n"
					"{save} {prepare} COMMIT;\n",
					"role", remote->attempt.role,
					"begin", zkl_remote_step_call(remote, "begin"),
					"save", saves_settings ? save_custom_settings : "",
					"prepare", zkl_remote_prepare_session("SESSION"),
					NULL);
}

/*
 * The record that the command has finished commits with its last writes. It also fails a command that has caught
 * the refusal of its token. That commit has the command's role, because it runs the queries of holdable cursors.
 *
 * A further transaction restores the session, because a pooler can give it to another client at once. It also marks the
 * session for zkl_remote_discard_session(). It writes the record again, with the target's own synchronous_commit, which
 * makes all earlier commits durable. The statement's end commits it, so that statement_timeout cannot end the wait for
 * a standby.
 */
static char *
closing(const ZklRemote *remote)
{
	char	   *finish = psprintf("PERFORM %s;\n", zkl_remote_step_call(remote, "finish"));

	return zkl_fill("SET CONSTRAINTS ALL IMMEDIATE; "
					"IF " ZKL_IS("transaction_read_only", "on") " THEN " OWN_TRANSACTION "END IF; "
					"{first_finish}"
					OWN_TRANSACTION
					"{role} RESET ALL; {settings} {unlock} EXECUTE 'CLOSE ALL'; DISCARD TEMP; UNLISTEN *; "
					"SET " ZKL_USED_SETTING " = '{mark}'; {durably} {finish}",
					"mark", zkl_remote_badge(remote, false),
					"durably", zkl_remote_commit_durably,
					"first_finish", zkl_remote_as_own_role(remote, finish),
					"role", zkl_remote_restore_role(remote, "SESSION"),
					"finish", finish,
					"settings", remote->target.may_restore ? restore_settings : "",
					"unlock", remote->target.may_unlock ? "PERFORM pg_catalog.pg_advisory_unlock_all();" : "",
					NULL);
}

/* The lookups for a CALL can be large, so they have memory of their own. */
static void
append_call(ZklRemote *remote, StringInfo body, int position)
{
	MemoryContext lookups = AllocSetContextCreate(CurrentMemoryContext, "zklock CALL", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(lookups);

	appendStringInfoString(body, zkl_remote_call(remote, position));
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(lookups);
}

/* EXECUTE would take a snapshot, and would keep a routine from committing. */
static void
append_statement(ZklRemote *remote, StringInfo body, int position)
{
	const ZklStatement *statement = list_nth(remote->attempt.statements, position);

	/* A last COMMIT is left to the closing, which first records the end. */
	if (statement->kind == ZKL_STATEMENT_COMMIT)
		appendStringInfoString(body, statement != llast(remote->attempt.statements) ? "COMMIT;\n" : "");
	else if (statement->kind == ZKL_STATEMENT_ROUTINE && IsA(statement->node, CallStmt))
		append_call(remote, body, position);
	else if (statement->kind == ZKL_STATEMENT_ROUTINE || statement->kind == ZKL_STATEMENT_EARLY)
		appendStringInfo(body, "%s\n;\n", statement->text);
	else
		appendStringInfoString(body, zkl_remote_dynamic(remote, statement));

	/* A condition would take a snapshot too. */
	if (zkl_statement_resets_all(statement))
		appendStringInfoString(body, "SET client_min_messages = warning;\n");
}

/*
 * PostgreSQL starts statement_timeout only with a client's statement. Returns PL/pgSQL that gives the session the value
 * that the command's first statements choose, or NULL if they choose none.
 */
static char *
early_timeout(const List *statements)
{
	const char *choice = NULL;

	for (int i = 0; i < list_length(statements); i++)
	{
		const ZklStatement *statement = list_nth(statements, i);

		if (statement->kind != ZKL_STATEMENT_EARLY)
			break;
		if (zkl_statement_sets(statement, "statement_timeout"))
			choice = statement->text;
	}
	if (choice == NULL)
		return NULL;
	return psprintf("%s\n; EXECUTE pg_catalog.format('SET statement_timeout = %%L', %s);", choice,
					ZKL_SETTING("statement_timeout"));
}

static void
check_target(ZklRemote *remote, bool has_lone_statement, bool sets_timeout)
{
	if (!remote->target.may_watch)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("job \"%s\" cannot see the statements that run in %s", remote->route.job, remote->label),
				 errdetail("A command that can commit must wait for those of the job's former attempts."),
				 errhint("There, let the role of the user mapping read pg_stat_activity and pg_roles, and execute pg_stat_get_activity.")));
	if (has_lone_statement)
		zkl_remote_require_own_process(remote, "It has a statement that cannot run in a transaction, such as VACUUM.");
	else if (sets_timeout)
		zkl_remote_require_own_process(remote, "It can commit, and sets statement_timeout.");
}

void
zkl_remote_plan_blocks(ZklRemote *remote)
{
	const List *statements = remote->attempt.statements;
	bool		has_lone_statement = zkl_statements_have(statements, ZKL_STATEMENT_ALONE);
	bool		restores = remote->target.may_restore;
	char	   *timeout = early_timeout(statements);
	StringInfo	body = makeStringInfo();

	if (!has_lone_statement && !zkl_statements_have(statements, ZKL_STATEMENT_ROUTINE) &&
		!zkl_statements_have(statements, ZKL_STATEMENT_COMMIT))
		return;
	check_target(remote, has_lone_statement, timeout != NULL);
	if (timeout != NULL)
		add_message(remote, false, zkl_remote_do("", timeout));
	for (int i = 0; i < list_length(statements); i++)
	{
		const ZklStatement *statement = list_nth(statements, i);

		if (statement->kind != ZKL_STATEMENT_ALONE)
		{
			append_statement(remote, body, i);
			continue;
		}
		add_message(remote, true, zkl_remote_do("", psprintf("%s%s", opening(remote, false), body->data)));
		add_message(remote, false, zkl_statement_bind(statement, zkl_remote_tick_literal(remote->attempt.tick)));
		resetStringInfo(body);
	}
	add_message(remote, false,
				zkl_remote_do(restores ? save_settings : "",
							  psprintf("%s%s%s", opening(remote, restores), body->data, closing(remote))));
}

void
zkl_remote_run_blocks(ZklRemote *remote)
{
	for (int i = 0; i < list_length(remote->attempt.messages); i++)
	{
		(void) zkl_link_add(&remote->link, 0, list_nth(remote->attempt.messages, i));
		zkl_remote_run(remote, ZKL_REMOTE_COMMAND);
	}
	zkl_remote_discard_session(remote);
}
