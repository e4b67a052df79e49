/*-------------------------------------------------------------------------
 *
 * present.h
 *	  Keep a token and a tick in the remote transaction that commits.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_PRESENT_H
#define ZKL_PRESENT_H

#include "datatype/timestamp.h"

/*
 * The current user has just presented the token in the target, and has taken the tick unless that
 * is DT_NOBEGIN. Makes the commit fail if the remote transaction no longer has them.
 */
extern void zkl_present_confirm_at_commit(Oid target, const char *resource, int64 token, TimestampTz tick);

#endif							/* ZKL_PRESENT_H */
