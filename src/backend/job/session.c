/*-------------------------------------------------------------------------
 *
 * session.c
 *	  Keep what one tick leaves in the session from the next tick and from the caller.
 *
 * A call can run several ticks in one session, and each must start as the first one did. The role
 * is restored after every tick. Settings and temporary objects are restored only before another
 * tick, so the caller still finds those of the last one.
 *
 * PostgreSQL starts statement_timeout once, for the client's CALL. Here it restarts for each tick.
 * Once the command has set it, it restarts for each statement, as if a client had sent them.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "executor/spi.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"
#include "utils/timeout.h"

#include "backend/job/command.h"
#include "common/compat.h"

typedef struct Identity
{
	Oid			session_user;
	Oid			role;			/* of SET ROLE, or InvalidOid */
} Identity;

/* A setting whose value comes from SET. */
typedef struct Setting
{
	char	   *name;
	char	   *value;
	GucContext	context;		/* the privileges with which it was set */
	Oid			role;
} Setting;

struct ZklSession
{
	MemoryContext context;
	bool		in_tick;
	bool		command_sets_timeout;	/* in this tick */

	/* the state before the first tick */
	bool		saved;
	Identity	identity;
	List	   *settings;		/* of Setting */
	List	   *temporary;		/* of ObjectAddress */
	int			timeout;		/* ms */
	bool		timer_was_active;
};

/* The identity at the last commit. An abort returns to it. */
static Identity committed_identity;

/* ------------------------------------------------------------------------
 * The role
 * ------------------------------------------------------------------------
 */

static Identity
current_identity(void)
{
	Identity	identity = {.session_user = GetSessionUserId(), .role = GetCurrentRoleId()};

	return identity;
}

static bool
same_identity(Identity a, Identity b)
{
	return a.session_user == b.session_user && a.role == b.role;
}

static void
note_commit(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT)
		committed_identity = current_identity();
}

/* The caller must commit. Setting the session user also resets the role, so it comes first. */
static void
set_identity(Identity identity)
{
	if (GetSessionUserId() != identity.session_user)
		SetConfigOption("session_authorization", GetUserNameFromId(identity.session_user, false),
						PGC_USERSET, PGC_S_SESSION);
	SetConfigOption("role", OidIsValid(identity.role) ? GetUserNameFromId(identity.role, false) : "none",
					PGC_USERSET, PGC_S_SESSION);
}

/* ------------------------------------------------------------------------
 * Settings
 * ------------------------------------------------------------------------
 */

/* Lists the settings that RESET ALL would change. The role and the transaction's modes are not among them. */
static List *
list_settings(void)
{
	int			count;
	struct config_generic **variables = ZKL_GET_GUC_VARIABLES(&count);
	List	   *settings = NIL;

	for (int i = 0; i < count; i++)
	{
		const struct config_generic *variable = variables[i];
		const char *value;
		Setting    *setting;

		if (variable->source != PGC_S_SESSION || (variable->flags & GUC_NO_RESET_ALL) != 0)
			continue;
		value = GetConfigOption(variable->name, false, false);
		setting = palloc(sizeof(Setting));
		setting->name = pstrdup(variable->name);
		setting->value = pstrdup(value != NULL ? value : "");
		setting->context = variable->scontext;
		setting->role = variable->srole;
		settings = lappend(settings, setting);
	}
	return settings;
}

static const Setting *
find_setting(const List *settings, const char *name)
{
	ListCell   *cell;

	foreach(cell, settings)
	{
		const Setting *setting = lfirst(cell);

		if (pg_strcasecmp(setting->name, name) == 0)
			return setting;
	}
	return NULL;
}

/* A value that is no longer valid, such as the name of a dropped tablespace, only causes a WARNING. */
static void
restore_settings(const List *saved)
{
	List	   *current = list_settings();
	ListCell   *cell;

	foreach(cell, current)
	{
		const Setting *setting = lfirst(cell);

		if (find_setting(saved, setting->name) == NULL)
			(void) set_config_option(setting->name, NULL, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SET, true, WARNING,
									 false);
	}
	foreach(cell, saved)
	{
		const Setting *setting = lfirst(cell);
		const Setting *now = find_setting(current, setting->name);

		if (now == NULL || strcmp(now->value, setting->value) != 0)
			(void) set_config_option_ext(setting->name, setting->value, setting->context, PGC_S_SESSION, setting->role,
										 GUC_ACTION_SET, true, WARNING, false);
	}
}

/* ------------------------------------------------------------------------
 * Temporary objects
 * ------------------------------------------------------------------------
 */

/* Lists the objects in the temporary schema. Indexes and row types go with their tables, and are not listed. */
static List *
list_temporary(void)
{
	List	   *objects = NIL;
	Oid			schema;
	Oid			toast_schema;
	ScanKeyData keys[2];
	Relation	catalog;
	SysScanDesc scan;
	HeapTuple	tuple;

	GetTempNamespaceState(&schema, &toast_schema);
	if (!OidIsValid(schema))
		return NIL;
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(schema));
	catalog = table_open(DependRelationId, AccessShareLock);
	scan = systable_beginscan(catalog, DependReferenceIndexId, true, NULL, lengthof(keys), keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend dependency = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress *object = palloc(sizeof(ObjectAddress));

		ObjectAddressSet(*object, dependency->classid, dependency->objid);
		objects = lappend(objects, object);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return objects;
}

/* Such a sequence goes with its table, which can be one of the caller's. */
static bool
belongs_to_column(const ObjectAddress *object)
{
	Oid			table;
	int32		column;

	return object->classId == RelationRelationId && get_rel_relkind(object->objectId) == RELKIND_SEQUENCE &&
		(sequenceIsOwned(object->objectId, DEPENDENCY_AUTO, &table, &column) ||
		 sequenceIsOwned(object->objectId, DEPENDENCY_INTERNAL, &table, &column));
}

/* Drops the temporary tables, views, sequences, types and functions that are not in the list. */
static void
drop_new_temporary(const List *saved)
{
	List	   *current = list_temporary();
	ObjectAddresses *kept = new_object_addresses();
	ObjectAddresses *dropped = new_object_addresses();
	ListCell   *cell;

	foreach(cell, saved)
	{
		add_exact_object_address(lfirst(cell), kept);
	}
	foreach(cell, current)
	{
		const ObjectAddress *object = lfirst(cell);

		if (!object_address_present(object, kept) && !belongs_to_column(object))
			add_exact_object_address(object, dropped);
	}
	performMultipleDeletions(dropped, DROP_CASCADE,
							 PERFORM_DELETION_INTERNAL | PERFORM_DELETION_QUIETLY | PERFORM_DELETION_SKIP_EXTENSIONS);
}

/* ------------------------------------------------------------------------
 * Ticks
 * ------------------------------------------------------------------------
 */

/* 0 stops the timer. A timeout that has already expired is reported first. */
static void
restart_timer(int timeout)
{
	CHECK_FOR_INTERRUPTS();
	if (timeout > 0)
		enable_timeout_after(STATEMENT_TIMEOUT, timeout);
	else
		disable_timeout(STATEMENT_TIMEOUT, false);
}

static void
save(ZklSession *session)
{
	static bool registered = false;
	MemoryContext caller = MemoryContextSwitchTo(session->context);

	if (!registered)
		RegisterXactCallback(note_commit, NULL);
	registered = true;
	session->identity = committed_identity = current_identity();
	session->settings = list_settings();
	session->temporary = list_temporary();
	session->timeout = StatementTimeout;
	session->timer_was_active = get_timeout_active(STATEMENT_TIMEOUT);
	session->saved = true;
	MemoryContextSwitchTo(caller);
}

ZklSession *
zkl_session_create(void)
{
	ZklSession *session = palloc0(sizeof(ZklSession));

	session->context = CurrentMemoryContext;
	return session;
}

void
zkl_session_reset(ZklSession *session)
{
	if (!session->saved)
		return;
	EnsurePortalSnapshotExists();
	restore_settings(session->settings);
	drop_new_temporary(session->temporary);
	SPI_commit();
}

void
zkl_session_begin_tick(ZklSession *session)
{
	if (!session->saved)
		save(session);
	session->in_tick = true;
	session->command_sets_timeout = false;
	restart_timer(session->timeout);
}

void
zkl_session_after_statement(ZklSession *session, const Node *stmt)
{
	const char *name = IsA(stmt, VariableSetStmt) ? ((const VariableSetStmt *) stmt)->name : NULL;

	if (StatementTimeout != session->timeout || (name != NULL && pg_strcasecmp(name, "statement_timeout") == 0))
		session->command_sets_timeout = true;

	/*
	 * The tick's timer can expire without an error, in a commit's wait for a
	 * standby. The rest of the tick still needs a limit.
	 */
	if (session->command_sets_timeout || !get_timeout_active(STATEMENT_TIMEOUT))
		restart_timer(StatementTimeout);
}

void
zkl_session_end_tick(ZklSession *session)
{
	if (!session->in_tick)
		return;
	if (!same_identity(current_identity(), session->identity))
	{
		set_identity(session->identity);
		SPI_commit();
	}
	restart_timer(session->timer_was_active ? session->timeout : 0);
	session->in_tick = false;
}

/*
 * The coming abort undoes a change of the role, unless the command has committed it. Only another
 * commit can undo that. So the transaction is aborted here, as after an error in SPI_commit().
 */
void
zkl_session_abort_tick(ZklSession *session)
{
	MemoryContext caller = CurrentMemoryContext;

	if (!session->in_tick)
		return;
	session->in_tick = false;
	disable_timeout(STATEMENT_TIMEOUT, false);
	if (same_identity(committed_identity, session->identity))
		return;
	AbortOutOfAnyTransaction();
	StartTransactionCommand();
	set_identity(session->identity);
	CommitTransactionCommand();
	StartTransactionCommand();
	MemoryContextSwitchTo(caller);
}
