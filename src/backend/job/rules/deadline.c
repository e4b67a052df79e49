/*-------------------------------------------------------------------------
 *
 * deadline.c
 *	  Whether a batch may stop at its deadline without failing the attempt.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "backend/job/rules/deadline.h"

/* The deadline can be any instant, also -infinity. */
int64_t
zkl_deadline_time_left(const ZklDeadline *deadline, int64_t now)
{
	if (deadline->at == ZKL_NO_DEADLINE)
		return INT64_MAX;
	if (deadline->at <= now)
		return 0;
	return deadline->at - now;
}

/*
 * The deadline of a missed tick has passed for good. If its stop failed, that tick would block the later
 * ones until max_delay closes it. A reopened tick does not block the open ones, and must stay lost if it
 * has done nothing.
 */
ZklStop
zkl_deadline_judge_stop(const ZklDeadline *deadline, bool deletes)
{
	if (deadline->in_backlog && !deadline->is_reopened)
		return ZKL_STOP_CLEAN;
	if (!deletes)
		return ZKL_STOP_COPY;
	if (!deadline->has_deleted)
		return ZKL_STOP_NOTHING_DELETED;
	return ZKL_STOP_CLEAN;
}
