/*-------------------------------------------------------------------------
 *
 * descendants.c
 *	  Signal all descendants of this process, and look at its ancestors.
 *
 * su, runuser, timeout and tini move their child into another process group or session, so a
 * signal to the command's group misses it. No process can leave the tree below a subreaper.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "run/descendants.h"

/* Fields of /proc/PID/stat, numbered as in proc(5). */
#define FIELD_STATE		3
#define FIELD_PARENT	4
#define FIELD_GROUP		5
#define FIELD_STARTED	22

/* So many processes are named in a message. */
#define MAX_NAMES		5

typedef struct Process
{
	pid_t		pid;
	pid_t		parent;
	pid_t		group;
	ZklTime		started_at;
	bool		zombie;
	char		name[16];
} Process;

/* Returns false if there is no such process. */
static bool
read_process(pid_t pid, Process *process)
{
	char		text[1024];
	long long	fields[FIELD_STARTED + 1];
	const char *name;
	char	   *next;
	ssize_t		length;
	int			fd;

	process->pid = pid;
	snprintf(text, sizeof(text), "/proc/%d/stat", (int) process->pid);
	if (process->pid <= 0 || (fd = open(text, O_RDONLY | O_CLOEXEC)) < 0)
		return false;
	length = read(fd, text, sizeof(text) - 1);
	close(fd);
	text[length > 0 ? length : 0] = '\0';

	/* The program's name precedes the state, and can contain any character. */
	next = strrchr(text, ')');
	if (next == NULL || strlen(next) < strlen(") S"))
		return false;
	name = strchr(text, '(') + 1;
	snprintf(process->name, sizeof(process->name), "%.*s", (int) (next - name), name);
	for (char *c = process->name; *c != '\0'; c++)
		if (!isprint((unsigned char) *c))
			*c = '?';
	process->zombie = next[2] == 'Z';
	next += strlen(") S");
	for (int i = FIELD_STATE + 1; i <= FIELD_STARTED; i++)
		fields[i] = strtoll(next, &next, 10);
	process->parent = (pid_t) fields[FIELD_PARENT];
	process->group = (pid_t) fields[FIELD_GROUP];
	process->started_at = fields[FIELD_STARTED] * (ZKL_MS(1000) / sysconf(_SC_CLK_TCK));
	return true;
}

/* The /proc of another PID namespace has numbers that mean other processes here. */
static bool
proc_is_ours(void)
{
	char		self[32] = "";

	return readlink("/proc/self", self, sizeof(self) - 1) > 0 && strtol(self, NULL, 10) == getpid();
}

/* Returns the number of processes, and in *result an array that the caller frees. */
static size_t
list_processes(Process **result)
{
	DIR		   *directory = proc_is_ours() ? opendir("/proc") : NULL;
	const struct dirent *entry;
	size_t		count = 0;
	size_t		capacity = 0;

	*result = NULL;
	if (directory == NULL)
		return 0;
	while ((entry = readdir(directory)) != NULL)
	{
		if (count == capacity)
		{
			Process    *larger;

			capacity = 2 * capacity + 256;
			larger = realloc(*result, capacity * sizeof(Process));
			if (larger == NULL)
				break;
			*result = larger;
		}
		if (read_process((pid_t) strtol(entry->d_name, NULL, 10), &(*result)[count]))
			count++;
	}
	closedir(directory);
	return count;
}

/* Moves the children of "parent" from processes[found..] to its front. Returns the new "found". */
static size_t
collect_children(Process *processes, size_t count, size_t found, pid_t parent, ZklTime since)
{
	for (size_t i = found; i < count; i++)
	{
		Process		process = processes[i];

		if (process.parent != parent || process.started_at < since)
			continue;
		processes[i] = processes[found];
		processes[found++] = process;
	}
	return found;
}

static void
count_process(Signalled *result, const Process *process)
{
	size_t		used = strlen(result->names);

	if (process->zombie || ++result->count > MAX_NAMES + 1)
		return;
	if (result->count > MAX_NAMES)
		snprintf(result->names + used, sizeof(result->names) - used, ", and others");
	else
		snprintf(result->names + used, sizeof(result->names) - used, "%s%s (%d)", used > 0 ? ", " : "", process->name,
				 (int) process->pid);
}

Signalled
signal_descendants(int signal, pid_t except_group, ZklTime since)
{
	Signalled	result = {0};
	Process    *processes;
	size_t		count = list_processes(&processes);
	size_t		found = collect_children(processes, count, 0, getpid(), since);

	for (size_t i = 0; i < found; i++)
	{
		const Process *process = &processes[i];

		/* A zombie gets the signal too, because its other threads can run. */
		if (except_group == 0 || process->group != except_group)
		{
			if (kill(process->pid, signal) == 0)
				count_process(&result, process);
			else if (errno == EPERM && !process->zombie)
				result.refused = process->pid;
		}
		found = collect_children(processes, count, found, process->pid, 0);
	}
	free(processes);
	return result;
}

bool
descends_from_group(pid_t group)
{
	Process		process = {.parent = proc_is_ours() ? getppid() : 0, .group = getpgrp()};

	while (process.group != group)
		if (!read_process(process.parent, &process))
			return false;
	return true;
}
