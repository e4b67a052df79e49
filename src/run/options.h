/*-------------------------------------------------------------------------
 *
 * options.h
 *	  The command line of zklock-run.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_OPTIONS_H
#define ZKL_RUN_OPTIONS_H

#include "common/clock.h"

#define WAIT_FOREVER ((ZklTime) -1)

typedef struct Options
{
	const char *conninfo;		/* NULL: libpq's environment decides */
	const char *host;			/* these three are NULL unless given */
	const char *port;
	const char *user;
	const char *name;			/* of the lock */
	bool		job;			/* run a tick of the job of that name */
	int			taken_status;	/* exit status if the lock stays taken */
	ZklTime		timeout;		/* 0: do not wait; or WAIT_FOREVER */
	ZklTime		grace;
	char	  **command;		/* ends in NULL */
} Options;

/*
 * Returns the options. Exits after --help and --version, after a usage error,
 * and if the command cannot be found or is not executable. Overwrites the
 * arguments that can have a password.
 */
extern Options options_parse(int argc, char **argv);

/* Is the command an executable file, where execvp() searches for it? */
extern bool options_command_exists(const Options *options);

#endif							/* ZKL_RUN_OPTIONS_H */
