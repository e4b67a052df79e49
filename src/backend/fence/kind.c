/*-------------------------------------------------------------------------
 *
 * kind.c
 *	  Decide whether a trigger is a guard.
 *
 * A guard is a trigger whose function is zk_fence_guard, or reaches zk_fence_require. The hooks, the snapshot check
 * and zk_check() all ask this file. A dry run looks only for that name, because its role may not read a source.
 *
 * The catalog does not record what a function in a procedural language calls, so this file reads its source.
 * A name before a parenthesis stands for all functions of that name, in any schema. The search therefore
 * finds too much rather than too little.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "parser/scansup.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#include "backend/fence/kind.h"
#include "common/compat.h"

#define REQUIRE "zk_fence_require"

/*
 * The functions that do not reach it, until any function changes; in TopMemoryContext. Each partition has a copy
 * of a row trigger, and each copy would repeat the search.
 */
static List *harmless = NIL;
static uint64 function_changes = 0;

static void
forget_harmless(Datum arg, int syscache, uint32 hash)
{
	list_free(harmless);
	harmless = NIL;
	function_changes++;
}

/* Adds a function to the List that "functions" points to, unless it is built in. Returns false. */
static bool
add_function(Oid function, void *functions)
{
	List	  **list = functions;

	if (function >= FirstUnpinnedObjectId)
		*list = list_append_unique_oid(*list, function);
	return false;
}

/* Adds all functions with a name, which it truncates as the parser does. */
static void
add_named(List **functions, char *name)
{
	CatCList   *found;

	truncate_identifier(name, (int) strlen(name), false);
	found = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	for (int i = 0; i < found->n_members; i++)
		(void) add_function(((Form_pg_proc) GETSTRUCT(&found->members[i]->tuple))->oid, functions);
	ReleaseSysCacheList(found);
}

/* Can an identifier without quotes contain this byte? */
static bool
is_in_identifier(char byte)
{
	return isalnum((unsigned char) byte) || byte == '_' || byte == '$' || IS_HIGHBIT_SET(byte);
}

/* Returns the identifier whose closing quote is at "end" in a text. Two quotes in it stand for one. */
static char *
quoted_name_before(const char *text, const char *end)
{
	const char *start = end;
	char	   *name;
	int			length = 0;

	while (start > text)
	{
		if (start[-1] != '"')
			start--;
		else if (start - 1 > text && start[-2] == '"')
			start -= 2;
		else
			break;
	}
	name = palloc0(end - start + 1);
	for (const char *at = start; at < end; at += *at == '"' ? 2 : 1)
		name[length++] = *at;
	return name;
}

/* Adds the functions whose name ends before "end" in a text. */
static void
add_name_before(List **functions, const char *text, const char *end)
{
	const char *start;

	while (end > text && isspace((unsigned char) end[-1]))
		end--;
	if (end > text && end[-1] == '"')
	{
		add_named(functions, quoted_name_before(text, end - 1));
		return;
	}
	for (start = end; start > text && is_in_identifier(start[-1]);)
		start--;
	add_named(functions, downcase_identifier(start, (int) (end - start), false, true));
}

/* Returns true if a text names zk_fence_require. Otherwise it adds the functions that the text calls. */
static bool
read_text(List **functions, const char *text)
{
	if (strstr(downcase_identifier(text, (int) strlen(text), false, false), REQUIRE) != NULL)
		return true;
	for (const char *at = strchr(text, '('); at != NULL; at = strchr(at + 1, '('))
		add_name_before(functions, text, at);
	return false;
}

/* Adds the functions that a parsed SQL body calls. Returns false. */
static bool
read_tree(Node *node, void *functions)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, read_tree, functions, 0);
	(void) check_functions_in_node(node, add_function, functions);
	return expression_tree_walker(node, read_tree, functions);
}

/* Returns true if a function is zk_fence_require, or names it. Otherwise it adds those that the function calls. */
static bool
read_function(List **functions, Oid function)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	bool		found;
	bool		isnull;
	Datum		body;

	if (!HeapTupleIsValid(tuple))
		return false;
	found = strcmp(NameStr(((Form_pg_proc) GETSTRUCT(tuple))->proname), REQUIRE) == 0;
	body = SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosrc, &isnull);
	if (!found && !isnull)
		found = read_text(functions, TextDatumGetCString(body));
	body = SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosqlbody, &isnull);
	if (!isnull)
		(void) read_tree(stringToNode(TextDatumGetCString(body)), functions);
	ReleaseSysCache(tuple);
	return found;
}

static bool
search_calls(const Trigger *trigger)
{
	List	   *functions = list_make1_oid(trigger->tgfoid);
	uint64		changes = function_changes;

	/* A generic trigger function takes a call, or the name of a function. */
	for (int i = 0; i < trigger->tgnargs; i++)
	{
		if (read_text(&functions, psprintf("%s(", trigger->tgargs[i])))
			return true;
	}

	/* The list grows meanwhile, but has each function only once. */
	for (int i = 0; i < list_length(functions); i++)
	{
		Oid			function = list_nth_oid(functions, i);

		CHECK_FOR_INTERRUPTS();
		if (!list_member_oid(harmless, function) && read_function(&functions, function))
			return true;
	}
	if (changes == function_changes)
	{
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		for (int i = 0; i < list_length(functions); i++)
			harmless = list_append_unique_oid(harmless, list_nth_oid(functions, i));
		MemoryContextSwitchTo(caller);
	}
	return false;
}

static bool
reaches_require(const Trigger *trigger)
{
	static bool is_registered = false;
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "zklock guard search", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(scratch);
	bool		found;

	if (!is_registered)
		CacheRegisterSyscacheCallback(PROCOID, forget_harmless, (Datum) 0);
	is_registered = true;
	found = search_calls(trigger);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
	return found;
}

static ZklTriggerKind
kind_of_function(const char *name, const char *source)
{
	if (strcmp(source, "zkl_fence_guard") == 0)
		return ZKL_EXTENSION_GUARD;
	return strcmp(name, "zk_fence_guard") == 0 ? ZKL_TARGET_GUARD : ZKL_NO_GUARD;
}

ZklTriggerKind
zkl_trigger_kind(const Trigger *trigger, bool with_volatile)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(trigger->tgfoid));
	Form_pg_proc function;
	ZklTriggerKind kind;
	Datum		source;
	bool		isnull;

	/* The trigger's table need not be locked. */
	if (!HeapTupleIsValid(tuple))
		return ZKL_NO_GUARD;
	function = (Form_pg_proc) GETSTRUCT(tuple);
	source = SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosrc, &isnull);
	kind = kind_of_function(NameStr(function->proname), TextDatumGetCString(source));
	if (kind == ZKL_NO_GUARD && (with_volatile || function->provolatile != PROVOLATILE_VOLATILE) &&
		reaches_require(trigger))
		kind = ZKL_COMPUTED_GUARD;
	ReleaseSysCache(tuple);
	return kind;
}
