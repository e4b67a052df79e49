/*-------------------------------------------------------------------------
 *
 * job_rows.c
 *	  What a database knows of the jobs that run their commands in it.
 *
 * Three rows of zk_fence describe a job's attempts; doc/internals/formats.md has their format. Their values are set,
 * and not compared. The job's own token protects them, so they need no reset when its mark has one.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/backend_status.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"

#include "backend/args.h"
#include "backend/badge.h"
#include "backend/fence/fence.h"
#include "backend/fence/mark.h"
#include "backend/fence/job_rows.h"
#include "backend/functions.h"
#include "backend/row.h"
#include "common/compat.h"
#include "shared/shmem.h"

ZKL_SQL_FUNCTION(zkl_fence_job);

static char *
row_name(const char *resource, const char *part)
{
	char		key[ZKL_BADGE_KEY_SIZE];

	zkl_badge_key(zkl_name_as_utf8(resource), key);
	return psprintf(ZKL_JOB_ROWS "%s/%s", key, part);
}

/*
 * The row must exist before the command. In SERIALIZABLE, its insertion would conflict with each query that has read
 * the same page of the index.
 */
int64
zkl_finished_read(Oid function, const char *resource)
{
	const char *row = row_name(resource, "finished");
	int64		token = zkl_mark_await_token(function, row);

	if (token == 0)
		zkl_mark_store(function, row, 0);
	return token;
}

void
zkl_finished_write(Oid function, const char *resource, int64 token)
{
	zkl_mark_store(function, row_name(resource, "finished"), token);
}

static void
set_local_array(const char *setting, const StringInfoData *elements)
{
	(void) set_config_option(setting, psprintf("{%s}", elements->data), PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
}

/* Does the latest statement of this process have a badge of the job? */
static bool
has_run_job(int process, const char *key)
{
	return strstr(pgstat_get_backend_current_activity(process, false), key) != NULL;
}

/* Only a monitor may read zk_locks, so other processes are omitted. */
static void
list_holders(const char *resource)
{
	char		key[ZKL_BADGE_KEY_SIZE];
	StringInfoData processes;

	zkl_badge_key(zkl_name_as_utf8(resource), key);
	initStringInfo(&processes);
	for (int i = 0; zkl_shared != NULL && i < zkl_shared->nentries; i++)
	{
		ZklEntry   *entry = &zkl_shared->entries[i];

		if (pg_atomic_read_u32(&entry->phase) == ZKL_PHASE_HELD && has_run_job(entry->pid, key))
			appendStringInfo(&processes, "%s%d", processes.len > 0 ? "," : "", entry->pid);
	}
	set_local_array(ZKL_HOLDERS_SETTING, &processes);
}

/* The names consist of identifiers, which need no quotes in an array. */
static void
list_custom_settings(void)
{
	int			count;
	struct config_generic **settings = ZKL_GET_GUC_VARIABLES(&count);
	StringInfoData names;

	initStringInfo(&names);
	for (int i = 0; i < count; i++)
		if ((settings[i]->flags & GUC_CUSTOM_PLACEHOLDER) != 0 && settings[i]->source == PGC_S_SESSION)
			appendStringInfo(&names, "%s%s", names.len > 0 ? "," : "", settings[i]->name);
	set_local_array(ZKL_CUSTOM_SETTING, &names);
}

static void
put_unless_zero(ZklRow *row, int64 value)
{
	if (value != 0)
		zkl_row_put(row, Int64GetDatum(value));
	else
		zkl_row_put_null(row);
}

/* zk_fence_job(resource text, token bigint, step text, OUT process bigint, OUT login bigint, OUT finished bigint) */
Datum
zkl_fence_job(PG_FUNCTION_ARGS)
{
	Oid			function = fcinfo->flinfo->fn_oid;
	char	   *resource = zkl_resource_argument(fcinfo);
	int64		token = zkl_token_argument(fcinfo, 1, resource);
	const char *step = PG_ARGISNULL(2) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(2));
	const char *process_row = row_name(resource, "process");
	const char *login_row = row_name(resource, "login");
	int64		process = 0;
	int64		login = 0;
	int64		finished = 0;
	ZklRow		row = {.n = 0};

	zkl_fence_present(function, resource, token);
	if (strcmp(step, "enter") == 0)
	{
		process = zkl_mark_read_token(function, process_row);
		login = zkl_mark_read_token(function, login_row);
		finished = zkl_finished_read(function, resource);
		list_holders(resource);
	}
	else if (strcmp(step, "begin") == 0)
	{
		zkl_mark_store(function, process_row, MyProcPid);
		zkl_mark_store(function, login_row, MyBEEntry->st_userid);
		list_custom_settings();
	}
	else if (strcmp(step, "finish") == 0)
	{
		if (zkl_mark_read_token(function, process_row) != 0)
			zkl_mark_store(function, process_row, 0);
		zkl_finished_write(function, resource, token);
	}
	else
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("step must be \"enter\", \"begin\" or \"finish\"")));
	put_unless_zero(&row, process);
	put_unless_zero(&row, login);
	put_unless_zero(&row, finished);
	return zkl_row_only(fcinfo, &row);
}
