/*-------------------------------------------------------------------------
 *
 * request.h
 *	  Acquire the lock of zklock-run, or begin an attempt of its job.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_REQUEST_H
#define ZKL_RUN_REQUEST_H

#include "run/connection.h"

/*
 * Returns a connection that holds the lock, and sets the command's environment variables. Exits on
 * failure, if the lock stays taken, and if a job has no tick for this caller.
 */
extern Connection *request_lock(const Options *options);

#endif							/* ZKL_RUN_REQUEST_H */
