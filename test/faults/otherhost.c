/*-------------------------------------------------------------------------
 *
 * otherhost.c
 *	  Imitate, for zklock-run, what only root can set up. Use it with LD_PRELOAD.
 *
 * OTHER_HOSTNAME is the result of gethostname(). With OTHER_USER, kill() fails with EPERM for a
 * single process, as it does for a process of another user. With STOP_AT_EXIT, the watchdog stops
 * itself that many times before it exits, as a debugger can make it do.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

int
gethostname(char *name, size_t len)
{
	const char *other = getenv("OTHER_HOSTNAME");

	snprintf(name, len, "%s", other != NULL ? other : "localhost");
	return 0;
}

/* With _FORTIFY_SOURCE, a build with sanitizers calls this function of glibc instead. */
extern int	checked_gethostname(char *name, size_t len, size_t size) __asm__("__gethostname_chk");

int
checked_gethostname(char *name, size_t len, size_t size)
{
	return gethostname(name, len < size ? len : size);
}

int
kill(pid_t pid, int sig)
{
	if (pid > 0 && getenv("OTHER_USER") != NULL)
	{
		errno = EPERM;
		return -1;
	}
	return (int) syscall(SYS_kill, pid, sig);
}

void
_exit(int status)
{
	const char *stops = getenv("STOP_AT_EXIT");
	char		name[16] = "";

	prctl(PR_GET_NAME, name);
	if (stops != NULL && strcmp(name, "zklock-watchdog") == 0)
		for (long left = strtol(stops, NULL, 10); left > 0; left--)
			(void) raise(SIGSTOP);
	for (;;)
		syscall(SYS_exit_group, status);
}
