/*-------------------------------------------------------------------------
 *
 * descendants.h
 *	  Signal all descendants of this process, and look at its ancestors.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_DESCENDANTS_H
#define ZKL_RUN_DESCENDANTS_H

#include <sys/types.h>

#include "common/clock.h"

#define SIGNALLED_NAMES_SIZE	160

/* No field counts a process that has exited. */
typedef struct Signalled
{
	int			count;			/* processes that got the signal */
	pid_t		refused;		/* one that cannot be signalled, or 0 */
	char		names[SIGNALLED_NAMES_SIZE];	/* of the first ones, as in
												 * "sh (12), sleep (13)" */
} Signalled;

/*
 * Sends the signal to each descendant that /proc shows. It omits the members of the process group
 * "except_group", and children that started before "since" with their descendants; 0 omits none.
 * The caller must be a subreaper. A process can fork meanwhile, so repeat SIGKILL until none is left.
 */
extern Signalled signal_descendants(int signal, pid_t except_group, ZklTime since);

/* Is this process, or one of its ancestors that /proc shows, in that process group? */
extern bool descends_from_group(pid_t group);

#endif							/* ZKL_RUN_DESCENDANTS_H */
