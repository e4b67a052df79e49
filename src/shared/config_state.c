/*-------------------------------------------------------------------------
 *
 * config_state.c
 *	  Whether the configuration lets this server grant locks.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <sys/mman.h>

#include "common/hashfn.h"
#include "port/atomics.h"
#include "utils/memutils.h"

#include "common/config_check.h"
#include "common/settings.h"
#include "shared/config_state.h"

#define PROBLEMS_SIZE	4096

typedef struct ConfigState
{
	pg_atomic_uint32 disabled;

	/*
	 * A hash of the zklock.hosts with which a worker was last enabled. A new
	 * worker inherits the postmaster's value, which is still the default if
	 * the file was corrected after the postmaster had read it.
	 */
	uint64		enabled_hosts;

	/*
	 * The writer fills the other buffer and then switches, so that a writer
	 * that is stopped or killed leaves a whole text.
	 */
	pg_atomic_uint32 current;
	char		problems[2][PROBLEMS_SIZE];
} ConfigState;

static ConfigState *state = NULL;

/* Are this process's settings known to be valid? Children inherit the postmaster's answer. */
static bool settings_are_valid = false;

static const char *
current_problems(void)
{
	uint32		current = pg_atomic_read_u32(&state->current);

	pg_read_barrier();
	return state->problems[current];
}

/* Store the state, and log it if it has changed. */
static void
publish(bool disabled, const char *problems)
{
	uint32		other = 1 - pg_atomic_read_u32(&state->current);
	bool		was_disabled = zkl_config_is_disabled();

	if (disabled == was_disabled && strncmp(problems, current_problems(), PROBLEMS_SIZE - 1) == 0)
		return;
	strlcpy(state->problems[other], problems, PROBLEMS_SIZE);
	pg_write_barrier();
	pg_atomic_write_u32(&state->current, other);
	pg_write_barrier();
	pg_atomic_write_u32(&state->disabled, disabled);

	if (disabled)
		ereport(WARNING,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("zklock grants no locks because of a configuration error"),
				 errdetail_internal("%s", problems)));
	else if (problems[0] != '\0')
		ereport(WARNING,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("zklock will grant no locks after the next start because of a configuration error"),
				 errdetail_internal("%s", problems)));
	else
		ereport(LOG, (errmsg("zklock: the configuration error is corrected")));
}

void
zkl_config_state_init(List *assignments)
{
	StringInfoData problems;
	void	   *memory = mmap(NULL, sizeof(ConfigState), PROT_READ | PROT_WRITE,
							  MAP_SHARED | MAP_ANONYMOUS, -1, 0);

	if (memory == MAP_FAILED)
		ereport(FATAL,
				(errcode(ERRCODE_OUT_OF_MEMORY),
				 errmsg("could not map anonymous shared memory for zklock: %m")));
	state = memory;
	pg_atomic_init_u32(&state->disabled, 0);
	pg_atomic_init_u32(&state->current, 0);

	initStringInfo(&problems);
	zkl_config_check(assignments, &problems);
	settings_are_valid = problems.len == 0;
	publish(!settings_are_valid, problems.data);
	zkl_config_warn_about_suspicious();
}

static void
review(void)
{
	uint64		hosts = hash_bytes_extended((const unsigned char *) zkl_hosts, (int) strlen(zkl_hosts), 0);
	List	   *assignments;
	StringInfoData problems;

	if (!zkl_config_is_disabled() && state->enabled_hosts == hosts)
		settings_are_valid = true;

	initStringInfo(&problems);
	if (zkl_config_at_next_start(&assignments))
		zkl_config_check(assignments, &problems);
	else if (settings_are_valid)
		appendStringInfoString(&problems, current_problems());
	else
		appendStringInfoString(&problems,
							   "The configuration files cannot be parsed. The view pg_file_settings shows the errors.");

	if (!settings_are_valid && problems.len == 0)
	{
		zkl_config_check_in_effect(assignments, &problems);
		settings_are_valid = problems.len == 0;
	}
	if (settings_are_valid)
		state->enabled_hosts = hosts;
	publish(!settings_are_valid, problems.data);
}

void
zkl_config_review(void)
{
	MemoryContext context = AllocSetContextCreate(CurrentMemoryContext, "zklock configuration",
												  ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);

	review();
	zkl_config_warn_about_suspicious();
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
}

bool
zkl_config_is_disabled(void)
{
	return state != NULL && pg_atomic_read_u32(&state->disabled) != 0;
}

char *
zkl_config_trouble(void)
{
	bool		disabled = zkl_config_is_disabled();
	char	   *problems = state != NULL ? pnstrdup(current_problems(), PROBLEMS_SIZE - 1) : pstrdup("");

	if (problems[0] == '\0')
		return problems;
	return psprintf("%s %s", problems,
					disabled ? "This server grants no locks until the correction is in effect." :
					"This server still grants locks, but the next start will refuse this configuration and grant none.");
}
