/*-------------------------------------------------------------------------
 *
 * otherhost.c
 *	  Imitate, for zklock-run, what only root can set up. Use it with LD_PRELOAD.
 *
 * OTHER_HOSTNAME is the result of gethostname(). With OTHER_USER, kill() fails with EPERM for a
 * single process, as it does for a process of another user.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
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
