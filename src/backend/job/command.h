/*-------------------------------------------------------------------------
 *
 * command.h
 *	  Parse and execute the command of a job.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_COMMAND_H
#define ZKL_COMMAND_H

#include "datatype/timestamp.h"
#include "nodes/pg_list.h"

#include "backend/job/session.h"

typedef struct ZklCommand
{
	const char *job;			/* name, in the database's encoding */
	const char *source;
	List	   *statements;		/* of RawStmt */
	bool		may_commit;
} ZklCommand;

/* Checks the syntax, so that a mistyped command uses up no tick. Keeps both strings. */
extern ZklCommand zkl_command_parse(const char *job, const char *source, bool may_commit);

/*
 * Executes the statements as the current user, with the tick as $1, and discards their results.
 * Requires a nonatomic SPI connection. The caller commits the last transaction, and then ends the
 * tick in "session".
 */
extern void zkl_command_execute(const ZklCommand *command, TimestampTz tick, ZklSession *session);

#endif							/* ZKL_COMMAND_H */
