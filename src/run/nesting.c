/*-------------------------------------------------------------------------
 *
 * nesting.c
 *	  Recognize a run inside the command of another run with the same name.
 *
 * The variable ZKLOCK_RUNS has a line for each enclosing run: the process group of its command, its
 * holder and its name, separated by tabs. The "holder" is the server and process that have the lock,
 * as the detail of a lock timeout names them. It tells the lock from one on another coordinator.
 *
 * A daemon inherits the variable too. It is not part of the command, because neither it nor one of its
 * ancestors is in that process group.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "run/descendants.h"
#include "run/nesting.h"
#include "run/report.h"

#define VARIABLE	"ZKLOCK_RUNS"

bool
nesting_export(const char *name, const char *holder)
{
	const char *outer = getenv(VARIABLE);
	char	   *runs;
	bool		exported;

	if (asprintf(&runs, "%d\t%s\t%s\n%s", (int) getpgrp(), holder, name, outer != NULL ? outer : "") < 0)
		return false;
	exported = setenv(VARIABLE, runs, 1) == 0;
	free(runs);
	return exported;
}

bool
nesting_is_inside(const char *name, const char *holder)
{
	const char *value = getenv(VARIABLE);
	char	   *runs = check_allocation(strdup(value != NULL ? value : ""));
	bool		inside = false;

	for (char *rest = runs, *line; !inside && (line = strsep(&rest, "\n")) != NULL;)
	{
		const char *group = strsep(&line, "\t");
		const char *its_holder = strsep(&line, "\t");

		inside = line != NULL && strcmp(line, name) == 0 && (holder == NULL || strstr(holder, its_holder) != NULL) &&
			descends_from_group((pid_t) strtol(group, NULL, 10));
	}
	free(runs);
	return inside;
}
