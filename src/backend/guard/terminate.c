/*-------------------------------------------------------------------------
 *
 * terminate.c
 *	  End the connection of a backend whose lock is lost, with FATAL ZK001.
 *
 * An idle backend ignores a cancel, and a loop can catch every error. The timer's
 * signal handler then sets ProcDiePending, and PostgreSQL raises FATAL 57P01 at the
 * next check for interrupts. That code means "the server is shutting down": a router
 * such as Pgpool-II fails over when it sees it. So the report is rewritten before it
 * is sent.
 *
 * emit_log_hook does the rewriting. An error context callback could do the same, but
 * a signal handler cannot push one safely: the interrupted code may be about to pop
 * or reset the stack of callbacks.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "tcop/tcopprot.h"
#include "utils/guc.h"

#include "backend/guard/guard_state.h"
#include "backend/latch.h"
#include "backend/messages.h"
#include "common/compat.h"
#include "common/errors.h"

static emit_log_hook_type prev_emit_log = NULL;

/* log_min_messages excluded FATAL, and was lowered only to have the hook called. */
static volatile sig_atomic_t omit_from_log = false;

/*
 * Name the lost lock and the reason in a report. This reads no catalog, since it runs
 * in any transaction state.
 */
static void
describe_loss(ErrorData *edata)
{
	ZklLoss		loss;

	/* an idle holder has no transaction that a lapse would have doomed */
	if (zkl_still_good(0) && zkl_nholds > 0 && !zkl_guard_is_certain(&zkl_holds[0]))
		zkl_doom(&zkl_holds[0]);
	loss = zkl_guard.doom != ZKL_LOSS_NONE ? zkl_guard.doom : zkl_guard.aborted;
	edata->sqlerrcode = ZKL_ERRCODE_LOCK_LOST;
	if (loss != ZKL_LOSS_NONE)
	{
		edata->message = psprintf("terminating connection because %s is lost",
								  zkl_lock_label(zkl_guard.name));
		edata->detail = pstrdup(zkl_doom_detail(zkl_now()));

		/*
		 * the log spells the name as the worker's line about the same event
		 * does
		 */
		if (loss == ZKL_LOSS_BROKEN)
			edata->detail_log = psprintf("It was taken away by %s.%s", zkl_guard.breaker,
										 zkl_guard.committed_elsewhere ? " " ZKL_PARTIAL_COMMIT_DETAIL : "");
	}
	else
	{
		/* the signal came just as the transaction ended and dropped its holds */
		edata->message = pstrdup("terminating connection because a zklock lock is lost");
	}
	edata->hint = pstrdup(zkl_guard.committed_elsewhere ? ZKL_PARTIAL_COMMIT_HINT :
						  "Connect again, and acquire the lock again before you repeat the work.");
}

/*
 * Does a lost lock cause this FATAL error? With exit_on_error, the cancel of a doomed statement is
 * FATAL too, and passes none of the handlers that would convert it.
 */
static bool
is_caused_by_loss(const ErrorData *edata)
{
	if (edata->sqlerrcode == ERRCODE_QUERY_CANCELED)
		return (zkl_guard.relying || zkl_guard.doom != ZKL_LOSS_NONE) && !zkl_still_good(0);
	return zkl_guard.dying && edata->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN;
}

static void
guard_emit_log(ErrorData *edata)
{
	if (edata->elevel == FATAL && is_caused_by_loss(edata))
	{
		describe_loss(edata);
		if (zkl_guard.nesting == 0 && debug_query_string == NULL)
			zkl_client_mark_last_message();
	}
	if (omit_from_log && edata->elevel < PANIC)
		edata->output_to_server = false;
	else if (prev_emit_log)
		prev_emit_log(edata);
}

/* End the connection at the next check for interrupts. Safe in a signal handler. */
void
zkl_terminate_soon(void)
{
	/* the hook sees only what is to be logged */
	if (ZKL_LOG_MIN_MESSAGES > FATAL)
	{
		omit_from_log = true;
		ZKL_LOG_MIN_MESSAGES = FATAL;
	}
	zkl_guard.dying = true;
	ProcDiePending = true;
	InterruptPending = true;
}

/* End the connection at once. The transaction must be doomed. */
void
zkl_terminate_now(void)
{
	ErrorData	report = {.elevel = FATAL, .filename = __FILE__, .lineno = __LINE__, .funcname = __func__};

	describe_loss(&report);
	ThrowErrorData(&report);
	pg_unreachable();
}

void
zkl_terminate_init(void)
{
	prev_emit_log = emit_log_hook;
	emit_log_hook = guard_emit_log;
}
