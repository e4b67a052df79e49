/*-------------------------------------------------------------------------
 *
 * sql.c
 *	  The SQL with which a remote job surrounds its command.
 *
 * None of it uses set_config(), which a database can withhold.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/json.h"
#include "utils/timestamp.h"

#include "backend/job/remote/remote.h"
#include "backend/job/remote/target.h"
#include "backend/link/template.h"
#include "common/settings.h"
#include "shared/shmem.h"

/* A session's own "off" or "local" must not weaken what "done" means in this target. */
const char *const zkl_remote_commit_durably =
"IF " ZKL_IS("synchronous_commit", "off") " OR " ZKL_IS("synchronous_commit", "local") " THEN "
"  SET LOCAL synchronous_commit TO DEFAULT; "
"END IF; "
"IF " ZKL_IS("synchronous_commit", "off") " THEN SET LOCAL synchronous_commit = local; END IF;\n";

/* Ticks are sent in the format of JSON, which depends on no setting of either server. */
char *
zkl_remote_tick_literal(TimestampTz tick)
{
	const int	utc = 0;

	return psprintf("'%s'::pg_catalog.timestamptz",
					JsonEncodeDateTime(NULL, TimestampTzGetDatum(tick), TIMESTAMPTZOID, &utc));
}

/* In mode "target", the transaction records a reopened tick itself, so zk_fence_once must not. */
char *
zkl_remote_badge(const ZklRemote *remote, bool announces)
{
	const ZklRemoteAttempt *attempt = &remote->attempt;
	char	   *badge = zkl_badge_text(remote->key, attempt->token, announces);

	if (remote->route.place.reopened == NULL || !attempt->command->may_commit)
		return badge;
	return psprintf("%s%s%s", badge, zkl_badge_reopened_text(attempt->tick, remote->route.was_missed),
					zkl_badge_proof_text(remote->route.place.proof));
}

char *
zkl_remote_step_call(const ZklRemote *remote, const char *step)
{
	return psprintf("%s.zk_fence_job(%s::pg_catalog.text, " INT64_FORMAT "::pg_catalog.int8, '%s'::pg_catalog.text)",
					remote->target.schema, quote_literal_cstr(remote->route.job), remote->attempt.token, step);
}

char *
zkl_remote_presentation(const ZklRemote *remote, const char *resource, bool takes_tick)
{
	TimestampTz tick = resource == remote->route.job ? remote->attempt.tick : remote->route.place.proof;

	return zkl_fill("INSERT INTO {schema}.zk_fence_remote (resource, token, tick, passed) "
					"VALUES ({resource}, {token}, {tick}, {is_bound}) RETURNING passed",
					"schema", remote->target.schema,
					"resource", quote_literal_cstr(resource),
					"token", psprintf(INT64_FORMAT, remote->attempt.token),
					"tick", takes_tick ? zkl_remote_tick_literal(tick) : "NULL",
					"is_bound", zkl_end_former_writer && resource == remote->route.job ? "false" : "NULL",
					NULL);
}

char *
zkl_remote_do(const char *declarations, const char *body)
{
	return psprintf("DO %s", quote_literal_cstr(psprintf("DECLARE %s BEGIN %s END", declarations, body)));
}

/*
 * EXECUTE keeps all rows in memory. An aggregate of whole rows does not, and still computes each column. A write cannot
 * be a subquery, and gets a cursor, which would rule out a query's parallel plan.
 *
 * EXPLAIN serves only SELECT INTO, which EXECUTE refuses. It fails if the statement drops a table of its plan, such as
 * a pruned partition, and omits the NOTIFY of a rule.
 */
char *
zkl_remote_dynamic(const ZklRemote *remote, const ZklStatement *statement)
{
	const char *text = statement->text;
	char	   *execute;

	if (statement->kind == ZKL_STATEMENT_QUERY)
		text = psprintf("SELECT pg_catalog.sum(pg_catalog.num_nulls(result.*)) FROM (%s\n) result", text);
	else if (statement->kind == ZKL_STATEMENT_SELECT_INTO)
		text = psprintf("EXPLAIN (ANALYZE, TIMING OFF, BUFFERS OFF) %s", text);
	execute = psprintf("EXECUTE %s USING %s", quote_literal_cstr(text), zkl_remote_tick_literal(remote->attempt.tick));
	if (statement->kind == ZKL_STATEMENT_RETURNING)
		return psprintf("DECLARE zklock_row record; BEGIN FOR zklock_row IN %s LOOP END LOOP; END;\n", execute);
	return psprintf("%s;\n", execute);
}

/* RESET could undo what a pooler has set. */
char *
zkl_remote_restore_role(const ZklRemote *remote, const char *scope)
{
	return psprintf("SET %s session_authorization = %s; SET %s role = %s;\n",
					scope, remote->attempt.session_user, scope, remote->attempt.role);
}

char *
zkl_remote_as_own_role(const ZklRemote *remote, const char *body)
{
	return zkl_fill("DECLARE zklock_user pg_catalog.text := session_user; "
					"  zklock_role pg_catalog.text := " ZKL_SETTING("role") "; "
					"BEGIN {restore} {body} "
					"  EXECUTE pg_catalog.format('SET LOCAL session_authorization = %L; SET LOCAL role = %L', "
					"    zklock_user, zklock_role); "
					"END;\n",
					"restore", zkl_remote_restore_role(remote, "LOCAL"),
					"body", body,
					NULL);
}

/* dblink writes each notice to the log of this server, which otherwise sees none of the target's data. */
char *
zkl_remote_prepare_session(const char *scope)
{
	return zkl_fill("IF " ZKL_IS("client_min_messages", "notice") " THEN "
					"  SET {scope} client_min_messages = warning; "
					"END IF; "
					"IF " ZKL_IS("application_name", "") " THEN "
					"  SET {scope} application_name = 'zklock job'; "
					"END IF;\n",
					"scope", scope,
					NULL);
}

ZklRows *
zkl_remote_add_progress(ZklRemote *remote, const char *resource)
{
	return zkl_link_add(&remote->link, 1,
						zkl_fill("SELECT pg_catalog.to_json(" ZKL_TARGET_PROGRESS ") OPERATOR(pg_catalog.#>>) '{}' "
								 "FROM {schema}.zk_fence_remote WHERE resource OPERATOR(pg_catalog.=) {resource}",
								 "schema", remote->target.schema,
								 "resource", quote_literal_cstr(resource),
								 NULL));
}

/* In SERIALIZABLE, a query on the view would take predicate locks, which can fail other jobs. */
ZklRows *
zkl_remote_add_last_tick(ZklRemote *remote, const char *resource)
{
	return zkl_link_add(&remote->link, 1,
						zkl_fill("SELECT pg_catalog.to_json({schema}.zk_fence_once_last({resource}::pg_catalog.text)) "
								 "OPERATOR(pg_catalog.#>>) '{}'",
								 "schema", remote->target.schema,
								 "resource", quote_literal_cstr(resource),
								 NULL));
}

ZklTargetRow
zkl_remote_read_progress(const ZklRows *progress, TimestampTz *tick)
{
	*tick = DT_NOBEGIN;
	if (progress->nrows == 0)
		return ZKL_ROW_MISSING;
	if (zkl_only_value(progress) == NULL)
		return ZKL_ROW_WITHOUT_TICK;
	*tick = DatumGetTimestampTz(DirectFunctionCall3(timestamptz_in, CStringGetDatum(zkl_only_value(progress)),
													ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
	return ZKL_ROW_HAS_PROGRESS;
}

/* The next round trip follows at once, and a server that pauses for that long has lost the lock. */
void
zkl_remote_add_idle_limit(ZklLink *link)
{
	int			timeout = (int) (pg_atomic_read_u64(&zkl_shared->health.timeout) / 1000);

	(void) zkl_link_add(link, 0, psprintf("SET LOCAL idle_in_transaction_session_timeout = %d",
										  timeout > 0 ? timeout : zkl_session_timeout));
}

void
zkl_remote_begin(ZklLink *link)
{
	zkl_link_begin(link, "READ COMMITTED");
	zkl_remote_add_idle_limit(link);
	(void) zkl_link_add(link, 0, "SET LOCAL search_path = pg_catalog, pg_temp");
}

char *
zkl_remote_fill_condition(const ZklRemote *remote, const char *condition)
{
	return zkl_fill(condition,
					"badge", zkl_badge_pattern(remote->key, false),
					"announcement", zkl_badge_pattern(remote->key, true),
					"token", psprintf(INT64_FORMAT, remote->attempt.token),
					NULL);
}

/* Only the role that has logged in can see and signal its own processes. */
void
zkl_remote_become_login(ZklLink *link)
{
	(void) zkl_link_add(link, 0, ZKL_BECOME_LOGIN);
	(void) zkl_link_add(link, 0, "SET LOCAL ROLE NONE");
}

void
zkl_remote_begin_as_login(ZklLink *link)
{
	zkl_remote_begin(link);
	zkl_remote_become_login(link);
}

/*
 * Pgpool-II takes a terminated process for a shutdown, unless it has seen a message of one statement with that number.
 * The condition is checked again, because a pooler can have given the process to another client.
 */
void
zkl_remote_add_signal(ZklLink *link, const char *function, const char *process, const char *condition)
{
	(void) zkl_link_add(link, 1, psprintf("SELECT %s(%s) FROM pg_stat_activity WHERE pid = %s AND %s",
										  function, process, process, condition));
}
