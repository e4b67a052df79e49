/*-------------------------------------------------------------------------
 *
 * present.c
 *	  Keep a token and a tick in the remote transaction that commits.
 *
 * The remote transaction can end while the local one continues, if an error is caught:
 *
 * - Before 15.18 and 18.4, postgres_fdw replaces a lost connection inside a local transaction.
 *	 Later writes then commit in a new remote transaction, which has neither token nor tick.
 *
 * - A FETCH sets no remote savepoint, so its error aborts the whole remote transaction. The
 *	 target answers the COMMIT with ROLLBACK, which postgres_fdw takes for success.
 *
 * The backend therefore checks the remote transaction at PRE_COMMIT. That follows the deferred
 * triggers and the queries of holdable cursors, which can catch errors too. It precedes the remote
 * COMMIT, because callbacks run in reverse order and postgres_fdw has registered first.
 *
 * postgres_fdw commits its remote transactions one by one. If there are several targets, each is checked
 * even without a caught error, so that a connection that has ended stops the commit of the others.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/spi.h"
#include "foreign/foreign.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/functions.h"
#include "backend/guard/guard.h"
#include "backend/job/caught.h"
#include "backend/job/remote/target.h"
#include "backend/messages.h"
#include "backend/preconditions.h"
#include "common/compat.h"

/* A token that this transaction has presented in a target. */
typedef struct Presentation
{
	Oid			target;
	Oid			user;			/* selects the user mapping */
	char	   *resource;
	int64		token;
	TimestampTz tick;			/* taken with it, or DT_NOBEGIN */
	SubTransactionId subtransaction;
	uint64		rollbacks;		/* the counter's value at that time */
	bool		must_probe;		/* check it even without a caught error */
} Presentation;

static List *presentations = NIL;	/* oldest first, in TopTransactionContext */

/* Counts aborted subtransactions. No error is caught without one. */
static uint64 rollbacks = 0;

ZKL_SQL_FUNCTION(zkl_fence_present_remote);

static bool
has_tick(const Presentation *presentation)
{
	TimestampTz recorded;

	return zkl_target_last_tick(presentation->target, presentation->resource, &recorded) &&
		recorded == presentation->tick;
}

/* Is this a release of PostgreSQL whose postgres_fdw replaces a lost connection inside a transaction? */
static bool
fdw_can_reconnect(void)
{
	int			version = pg_strtoint32(GetConfigOption("server_version_num", false, false));

	return version < (version < 160000 ? 150018 : version < 170000 ? 160014 : version < 180000 ? 170010 : 180004);
}

/*
 * Is the remote transaction the one that has got the token? The tick alone proves nothing after a reconnect, because
 * another holder may have committed it.
 *
 * A transaction that has become read-only cannot present the token again. A read shows that the remote one has not
 * failed. That is enough unless a reconnect is possible, and the presentation then fails.
 */
static bool
has_token(const Presentation *presentation)
{
	bool		has_caught_error = presentation->rollbacks != rollbacks;

	if (!has_caught_error && !presentation->must_probe)
		return true;
	if (!XactReadOnly || (has_caught_error && fdw_can_reconnect()))
		return zkl_target_present_again(presentation->target, presentation->resource, presentation->token);
	(void) has_tick(presentation);
	return true;
}

/* Raises an error unless the remote transaction still has the token and the tick. */
static void
confirm(const Presentation *presentation)
{
	bool		kept = has_token(presentation);

	if (presentation->tick != DT_NOBEGIN && !(kept && has_tick(presentation)))
		zkl_target_raise_missing_tick(presentation->resource, presentation->tick);
	if (!kept)
		ereport(ERROR,
				(zkl_err_no_token(presentation->resource),
				 errdetail("The remote transaction in which the token was presented has ended, and postgres_fdw has started another one."),
				 errhint("Repeat the whole transaction.")));
}

/* The errors of postgres_fdw would otherwise show only a statement that the user never sent. */
static void
confirm_context(void *resource)
{
	errcontext("checking that the remote transaction still has the token for \"%s\"; nothing is committed, so repeat the transaction",
			   (const char *) resource);
}

static void
confirm_with_context(const void *argument)
{
	const Presentation *presentation = argument;
	ErrorContextCallback context = {.previous = error_context_stack, .callback = confirm_context,
	.arg = presentation->resource};

	error_context_stack = &context;
	confirm(presentation);
	error_context_stack = context.previous;
}

/* Runs a step whatever the current role and settings are. An abort restores them. */
static void
run_as(Oid presenter, void (*step) (const void *), const void *argument)
{
	int			settings = NewGUCNestLevel();
	Oid			user;
	int			security;

	GetUserIdAndSecContext(&user, &security);
	SetUserIdAndSecContext(presenter, security | SECURITY_LOCAL_USERID_CHANGE | SECURITY_RESTRICTED_OPERATION);
	RestrictSearchPath();
	PushActiveSnapshot(GetTransactionSnapshot());
	(void) SPI_connect();
	step(argument);
	(void) SPI_finish();
	PopActiveSnapshot();
	AtEOXact_GUC(false, settings);
	SetUserIdAndSecContext(user, security);
}

/*
 * Returns the user mapping, which identifies the remote transaction. Returns InvalidOid if this
 * transaction has dropped the mapping or the foreign table.
 */
static Oid
mapping_of(const Presentation *presentation)
{
	Oid			server;

	if (!SearchSysCacheExists1(FOREIGNTABLEREL, ObjectIdGetDatum(presentation->target)))
		return InvalidOid;
	server = GetForeignTable(presentation->target)->serverid;
	if (!SearchSysCacheExists2(USERMAPPINGUSERSERVER, ObjectIdGetDatum(presentation->user), ObjectIdGetDatum(server)) &&
		!SearchSysCacheExists2(USERMAPPINGUSERSERVER, ObjectIdGetDatum(InvalidOid), ObjectIdGetDatum(server)))
		return InvalidOid;
	return GetUserMapping(presentation->user, server)->umid;
}

/* If there are several remote transactions, chooses the latest presentation of each for a check. */
static void
choose_probes(const List *pending)
{
	List	   *mappings = NIL;

	for (int i = list_length(pending) - 1; i >= 0; i--)
	{
		Presentation *presentation = list_nth(pending, i);
		Oid			mapping = mapping_of(presentation);

		presentation->must_probe = OidIsValid(mapping) && !list_member_oid(mappings, mapping);
		mappings = list_append_unique_oid(mappings, mapping);
	}
	if (list_length(mappings) == 1)
		((Presentation *) llast(pending))->must_probe = false;
}

static void
on_xact(XactEvent event, void *arg)
{
	List	   *pending = presentations;
	ListCell   *cell;

	/* Every event belongs to the end of the transaction. */
	presentations = NIL;
	if (event != XACT_EVENT_PRE_COMMIT)
		return;
	if (list_length(pending) > 1)
		choose_probes(pending);
	foreach(cell, pending)
	{
		const Presentation *presentation = lfirst(cell);

		if (presentation->tick != DT_NOBEGIN || presentation->rollbacks != rollbacks || presentation->must_probe)
			run_as(presentation->user, confirm_with_context, presentation);
	}
}

/* The rollback of a savepoint also withdraws the tokens that were presented after it. */
static void
on_subxact(SubXactEvent event, SubTransactionId aborted, SubTransactionId parent, void *arg)
{
	if (event != SUBXACT_EVENT_ABORT_SUB)
		return;
	rollbacks++;
	while (presentations != NIL && ((Presentation *) llast(presentations))->subtransaction >= aborted)
		presentations = list_delete_last(presentations);
}

/*
 * The current user has just presented the token, and has taken the tick unless that is DT_NOBEGIN. Makes the
 * commit fail if the remote transaction no longer has them.
 */
static void
confirm_at_commit(Oid target, const char *resource, int64 token, TimestampTz tick)
{
	static bool registered = false;
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	Presentation *presentation = palloc0(sizeof(Presentation));

	if (!registered)
	{
		RegisterXactCallback(on_xact, NULL);
		RegisterSubXactCallback(on_subxact, NULL);
		registered = true;
	}
	presentation->target = target;
	presentation->user = GetUserId();
	presentation->resource = pstrdup(resource);
	presentation->token = token;
	presentation->tick = tick;
	presentation->subtransaction = GetCurrentSubTransactionId();
	presentation->rollbacks = rollbacks;
	presentations = lappend(presentations, presentation);
	MemoryContextSwitchTo(caller);
}

/*
 * postgres_fdw replaces a broken connection between two transactions, so a failover can precede the command's first use
 * of the target. The new tick would cover those that the target has lost. Only such a target accepts its last tick
 * again. Unlike a query, that test takes no predicate lock.
 */
static void
refuse_lost_tick(const ZklTickRequest *request)
{
	if (request->planned_after != DT_NOBEGIN &&
		zkl_target_present(request->target, request->job, request->token, &request->planned_after, true))
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("the target of job \"%s\" has lost tick %s during the attempt", request->job,
						timestamptz_to_str(request->planned_after))));
}

static void
take_tick(const void *argument)
{
	const ZklTickRequest *request = argument;

	refuse_lost_tick(request);
	if (!zkl_target_take_tick(request))
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("the target of job \"%s\" has recorded tick %s or a later one during the attempt", request->job,
						timestamptz_to_str(request->tick)),
				 errdetail("A former holder of the lock has committed it, or the ticks were reset.")));
	if (!request->place.is_behind)
		confirm_at_commit(request->target, request->job, request->token, request->tick);
	if (request->place.reopened != NULL)
		confirm_at_commit(request->target, request->place.reopened, request->token, request->place.proof);
}

void
zkl_present_take_tick(const ZklTickRequest *request)
{
	run_as(request->user, take_tick, request);
}

bool
zkl_present_has_tick(void)
{
	ListCell   *cell;

	foreach(cell, presentations)
	{
		if (((const Presentation *) lfirst(cell))->tick != DT_NOBEGIN)
			return true;
	}
	return false;
}

/* Returns the current user's earlier presentation of this token, or NULL. */
static const Presentation *
find_presentation(Oid target, const char *resource, int64 token)
{
	ListCell   *cell;

	foreach(cell, presentations)
	{
		const Presentation *presentation = lfirst(cell);

		if (presentation->token == token && presentation->target == target && presentation->user == GetUserId() &&
			strcmp(presentation->resource, resource) == 0)
			return presentation;
	}
	return NULL;
}

/*
 * May the lock's next holder end the remote transaction? Not if ROLLBACK TO can release the lock, because that
 * happens before the target hears of it, and the transaction then goes on.
 */
static bool
is_bound(const char *name)
{
	const ZklHold *hold = zkl_guard_token_hold(name, true);

	return hold->backend_count > 0 || (hold->nlevels > 0 && hold->levels[0].level == 1);
}

static void
present(Oid target, const char *resource)
{
	char		name[ZKL_NAME_MAX + 1];
	const Presentation *earlier;
	int64		token;

	zkl_check_resource(resource, name);
	zkl_target_check(target);

	zkl_guard_check();
	token = zkl_guard_fencing_token(name, true);
	earlier = find_presentation(target, resource, token);
	(void) SPI_connect();
	if (earlier != NULL && earlier->rollbacks != rollbacks)
		confirm(earlier);
	else
		(void) zkl_target_present(target, resource, token, NULL, earlier == NULL && is_bound(name));
	(void) SPI_finish();
	if (earlier == NULL)
		confirm_at_commit(target, resource, token, DT_NOBEGIN);
}

/* zk_fence_present(target regclass, resource text) returns void */
Datum
zkl_fence_present_remote(PG_FUNCTION_ARGS)
{
	volatile Oid target = PG_ARGISNULL(0) ? InvalidOid : PG_GETARG_OID(0);
	const char *volatile resource = PG_ARGISNULL(1) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(1));

	zkl_refuse_wrong_process();
	PG_TRY();
	{
		zkl_require_argument(fcinfo, 0, "target");
		zkl_require_argument(fcinfo, 1, "resource");
		present(target, resource);
	}
	PG_CATCH();
	{
		zkl_caught_note_presentation(target, resource);
		PG_RE_THROW();
	}
	PG_END_TRY();
	zkl_caught_recover(target, resource);
	PG_RETURN_VOID();
}
