/*-------------------------------------------------------------------------
 *
 * remote.h
 *	  What the files of zk_job_run_remote share. ../README.md has the protocol.
 *
 *	route_link.c	the steps of an attempt
 *	connection.c	the connection, and its round trips
 *	formers.c		ends the statements of former attempts, and waits for that
 *	sql.c			the SQL that both ways of running a command use
 *	transaction.c	runs a command in one transaction
 *	block.c			runs a command that can commit
 *	outputs.c		lets such a command call a procedure that has output parameters
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_REMOTE_H
#define ZKL_REMOTE_H

#include "backend/badge.h"
#include "backend/job/remote/statements.h"
#include "backend/job/route.h"
#include "backend/link/link.h"

/* What a round trip does. Only the first two have a time limit. */
typedef enum ZklRemoteStep
{
	ZKL_REMOTE_ACCESS,
	ZKL_REMOTE_PRESENT,
	ZKL_REMOTE_COMMAND,
	ZKL_REMOTE_COMMIT
} ZklRemoteStep;

/* What a connection has found in the target. A database can withhold any of PostgreSQL's views and functions. */
typedef struct ZklTargetFacts
{
	const char *schema;			/* of zklock, quoted */
	bool		has_attempts;	/* it has zk_fence_job */
	bool		may_use_attempts;	/* and the role may call that */
	bool		checks_client;	/* see zkl_can_check_client */
	bool		is_pooled;		/* as far as a test has shown */
	bool		may_watch;		/* the role may read pg_stat_activity */
	bool		may_see_locks;	/* and pg_locks */
	bool		may_cancel;
	bool		may_terminate;
	bool		may_unlock;		/* it may release advisory locks */
	bool		may_restore;	/* it may list and change a session's state */
	bool		may_see_client; /* it may ask for its own address */
} ZklTargetFacts;

/* The state of one attempt. It is in the memory of the round. */
typedef struct ZklRemoteAttempt
{
	const ZklCommand *command;
	List	   *statements;		/* of ZklStatement */
	int64		token;
	TimestampTz tick;
	const char *shown_tick;		/* for messages */
	const char *session_user;	/* before the command, as a literal */
	const char *role;			/* likewise */
	int64		former_process; /* that the target has recorded, or 0 */
	List	   *messages;		/* the text of each, if the command can commit */
} ZklRemoteAttempt;

typedef struct ZklRemote
{
	ZklRoute	route;
	MemoryContext context;		/* of the call */
	const char *server;
	const char *label;			/* names the target in messages */
	char		key[ZKL_BADGE_KEY_SIZE];
	ZklLink		link;
	ZklLink		second;			/* open only during a step */
	ZklRemoteStep step;			/* the current one */
	ZklTargetFacts target;
	ZklRemoteAttempt attempt;
} ZklRemote;

/*
 * connection.c
 */

/* Connects unless the connection is open, checks that the target can take tokens, and sets remote->target. */
extern void zkl_remote_connect(ZklRemote *remote);

/* Runs the statements that were added to remote->link. After an error, the connection is closed. */
extern void zkl_remote_run(ZklRemote *remote, ZklRemoteStep step);

/* The same, with a further statement that ends their transaction. */
extern void zkl_remote_run_and_end(ZklRemote *remote, ZklRemoteStep step, const char *end);

/* Raises 0A000 with this detail if a pooler can give two of the link's transactions to different processes. */
extern void zkl_remote_require_own_process(ZklRemote *remote, const char *detail);

/* Returns true if a short test has shown that. It needs an idle link. A second connection that fails is no error. */
extern bool zkl_remote_seems_pooled(ZklRemote *remote);

/*
 * Follows a block that has succeeded, and has set this to its badge. Makes a pooler close that block's session, as far
 * as a short attempt can. Raises no error. The caller must close the link next.
 */
#define ZKL_USED_SETTING	"zklock_job.used"
extern void zkl_remote_discard_session(ZklRemote *remote);

extern void zkl_remote_close(ZklRemote *remote);

/*
 * formers.c
 */

/* Ends the job's statements that have a lower token, as far as the role can, and waits a limited time for that. */
extern void zkl_remote_end_formers(ZklRemote *remote);

/* Does the same for attempt.former_process, of this role. Raises 55006 if that may still run the command. */
extern void zkl_remote_await_process(ZklRemote *remote, int64 login);

/*
 * A former attempt whose statement has ended can still have its process, and that can keep the command's locks. The
 * command could take those for a run that is still at work, and skip its own.
 *
 * The first function adds a query to the transaction of the step "enter", after that step. The second takes its result,
 * and terminates such processes. It raises 55006 if one stays.
 */
extern ZklRows *zkl_remote_add_lock_search(ZklRemote *remote);
extern void zkl_remote_free_locks(ZklRemote *remote, const ZklRows *search);

/*
 * sql.c. The command can change any setting of its session. So this SQL qualifies every name, unless it is for
 * a transaction that has set search_path.
 */

#define ZKL_SETTING(name)		"pg_catalog.current_setting('" name "')"
#define ZKL_IS(name, value)		ZKL_SETTING(name) " OPERATOR(pg_catalog.=) '" value "'"

/* PL/pgSQL that lets the transaction commit with the target's own synchronous_commit, and at least with "local". */
extern const char *const zkl_remote_commit_durably;

extern char *zkl_remote_tick_literal(TimestampTz tick);

/* Returns the comments that begin each message of the attempt's work. */
extern char *zkl_remote_badge(const ZklRemote *remote, bool announces);

/* Returns the call of zk_fence_job for one of its steps. */
extern char *zkl_remote_step_call(const ZklRemote *remote, const char *step);

/* Returns an INSERT that presents the token, and returns "passed". With "takes_tick", it also takes the tick. */
extern char *zkl_remote_presentation(const ZklRemote *remote, const char *resource, bool takes_tick);

/* Returns a DO statement with that PL/pgSQL. */
extern char *zkl_remote_do(const char *declarations, const char *body);

/* Returns PL/pgSQL that runs a statement with the tick as $1, discards its result, and cannot end the transaction. */
extern char *zkl_remote_dynamic(const ZklRemote *remote, const ZklStatement *statement);

/* The next two return statements that change settings. "scope" is "LOCAL" or "SESSION". */
extern char *zkl_remote_restore_role(const ZklRemote *remote, const char *scope);
extern char *zkl_remote_prepare_session(const char *scope);

/* Returns PL/pgSQL that runs "body" as the role from before the command, and then returns to the command's role. */
extern char *zkl_remote_as_own_role(const ZklRemote *remote, const char *body);

/* The message that commits a command in one transaction begins with this. The badge follows. */
#define ZKL_LAST_COMMIT		"COMMIT AND CHAIN "

/*
 * The first two add a statement that reads a resource's tick. The second is for the command's transaction, and shows
 * neither a reset nor a missing row. The third reads the result of either, as last_tick does.
 */
extern ZklRows *zkl_remote_add_progress(ZklRemote *remote, const char *resource);
extern ZklRows *zkl_remote_add_last_tick(ZklRemote *remote, const char *resource);
extern ZklTargetRow zkl_remote_read_progress(const ZklRows *progress, TimestampTz *tick);

/* Makes the target end the transaction if this server is silent for the session timeout. */
extern void zkl_remote_add_idle_limit(ZklLink *link);

/*
 * Returns to the role that has logged in, until the transaction ends. pg_stat_activity shows that role, even if a
 * pooler has assumed another one.
 */
#define ZKL_BECOME_LOGIN	"SET LOCAL SESSION AUTHORIZATION DEFAULT"

/* Begins a transaction for zklock's own statements, with that limit and a safe search_path. */
extern void zkl_remote_begin(ZklLink *link);

/* The first changes to the role that has logged in. The second also begins such a transaction. */
extern void zkl_remote_become_login(ZklLink *link);
extern void zkl_remote_begin_as_login(ZklLink *link);

/* Parts of a query on pg_stat_activity. The function fills in {badge}, {announcement} and the attempt's {token}. */
#define ZKL_BADGE_TOKEN		"substring(query COLLATE \"C\" FROM '{badge}')::numeric"
#define ZKL_OTHER_CLIENTS \
	"pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() " \
	"  AND coalesce(backend_type, 'client backend') = 'client backend'"
extern char *zkl_remote_fill_condition(const ZklRemote *remote, const char *condition);

/* Adds a statement that calls a signal function for the process, if that still meets the condition. */
extern void zkl_remote_add_signal(ZklLink *link, const char *function, const char *process, const char *condition);

/*
 * transaction.c. Runs the command, and commits it together with the tick in mode "target", or else with the
 * record that it has finished.
 */
extern void zkl_remote_run_transaction(ZklRemote *remote);

/*
 * block.c
 */

/* Sets attempt.messages if the command can commit. Raises an error if it cannot run in this target. */
extern void zkl_remote_plan_blocks(ZklRemote *remote);

/* Sends those messages. */
extern void zkl_remote_run_blocks(ZklRemote *remote);

/*
 * outputs.c. Returns PL/pgSQL for the CALL at this position of attempt.statements.
 */
extern char *zkl_remote_call(ZklRemote *remote, int position);

#endif							/* ZKL_REMOTE_H */
