/*-------------------------------------------------------------------------
 *
 * nesting.c
 *	  Recognize a run inside the command of another run with the same name.
 *
 * The variable ZKLOCK_RUNS has an entry GROUP.NAME.HOLDER for each enclosing run, and "_" after each.
 * NAME and HOLDER are hexadecimal, so that the value is one plain word for a shell. HOLDER is the process
 * and server that have the lock, as the error of a lock timeout names them. It tells the lock from
 * one on another coordinator.
 *
 * GROUP is a process group whose end the run awaits: that of its command, or of the command of a run in
 * that group. A member of the group can never get the lock. A descendant outside of the group may be
 * awaited by its parent, or be detached. A daemon inherits the variable too, but is no descendant.
 *
 * A call of a job does not wait for the lock, so it cannot be a follow-up. Its exit status 0 would make
 * the enclosing run record a tick without work. It therefore counts as nested in any process group,
 * unless it has left the session.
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

#define VARIABLE	"ZKLOCK_RUNS"

/* The length of a name or holder in the variable, at most. */
#define HEX_SIZE	1024

typedef struct Entry
{
	pid_t		group;
	char		name[HEX_SIZE];
	char		holder[HEX_SIZE];
} Entry;

/* Truncates a text that does not fit. */
static const char *
to_hex(const char *text, char hex[HEX_SIZE])
{
	hex[0] = '\0';
	for (size_t i = 0; text[i] != '\0' && 2 * i + 2 < HEX_SIZE; i++)
		snprintf(hex + 2 * i, 3, "%02x", (unsigned char) text[i]);
	return hex;
}

/* Reads the entry at "text". Returns the rest, or NULL at the end and for any other format. */
static const char *
read_entry(const char *text, Entry *entry)
{
	char	   *rest;
	int			length = 0;

	if (text == NULL)
		return NULL;
	entry->group = (pid_t) strtol(text, &rest, 10);
	(void) sscanf(rest, ".%1023[0-9a-f].%1023[0-9a-f]_%n", entry->name, entry->holder, &length);
	return length > 0 ? rest + length : NULL;
}

bool
nesting_export(const char *name, const char *holder, pid_t wrapper_group)
{
	char	   *value = NULL;
	size_t		size;
	FILE	   *stream = open_memstream(&value, &size);
	Entry		entry;
	bool		exported;

	if (stream == NULL)
		return false;
	fprintf(stream, "%d.%s.%s_", (int) getpgrp(), to_hex(name, entry.name), to_hex(holder, entry.holder));
	for (const char *rest = getenv(VARIABLE); (rest = read_entry(rest, &entry)) != NULL;)
		fprintf(stream, "%d.%s.%s_", (int) (entry.group == wrapper_group ? getpgrp() : entry.group), entry.name,
				entry.holder);
	exported = fclose(stream) == 0 && setenv(VARIABLE, value, 1) == 0;
	free(value);
	return exported;
}

Nesting
nesting_find(const char *name, bool is_job, const char *holder)
{
	Nesting		nesting = NESTING_NONE;
	char		hex[HEX_SIZE];
	Entry		entry;

	for (const char *rest = getenv(VARIABLE); (rest = read_entry(rest, &entry)) != NULL;)
	{
		if (strcmp(entry.name, to_hex(name, hex)) != 0 || !descends_from_group(entry.group))
			continue;
		if (holder != NULL && strcmp(to_hex(holder, hex), entry.holder) != 0)
			continue;
		if (holder != NULL && (entry.group == getpgrp() || (is_job && getsid(entry.group) == getsid(0))))
			return NESTING_CERTAIN;
		nesting = NESTING_POSSIBLE;
	}
	return nesting;
}
