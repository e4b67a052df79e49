/*-------------------------------------------------------------------------
 *
 * verdict.c
 *	  The errors, warnings and log entries for what a call has decided.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "backend/job/attempt.h"

void
zkl_attempt_log_limit(const ZklAttempt *attempt)
{
	if (attempt->call.limited != DT_NOBEGIN)
		ereport(LOG,
				(errmsg("zklock: job \"%s\": tick %s is given up, because it has reached max_attempts", attempt->name,
						timestamptz_to_str(attempt->call.limited)),
				 errhidestmt(true), errhidecontext(true)));
}

static void
raise_unmarked(const ZklAttempt *attempt)
{
	const ZklCall *call = &attempt->call;
	const char *name = quote_literal_cstr(attempt->name);
	const char *last = pstrdup(timestamptz_to_str(attempt->store.record.last_tick));
	const char *reset = attempt->route->function_name(attempt->route, "zk_fence_once_reset");

	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 call->row == ZKL_ROW_MISSING ?
			 errmsg("the target of job \"%s\" has no row for the job, which has finished ticks", attempt->name) :
			 errmsg("the target of job \"%s\" has no tick for the job, which has finished ticks", attempt->name),
			 errdetail("The target may have the work of tick %s, which would run again.%s",
					   timestamptz_to_str(call->plan.tick),
					   call->row == ZKL_ROW_MISSING ? "" : " Its row does not show a reset."),
			 errhint("If this is the right target and it has all work, run SELECT %s(%s, '%s') there. "
					 "To repeat all open ticks, use SELECT %s(%s) instead. "
					 "Otherwise specify the last tick whose work it has.",
					 reset, name, last, reset, name)));
}

static void
warn_of_lack(const ZklAttempt *attempt, TimestampTz tick, const char *detail)
{
	ereport(WARNING,
			(errmsg("the target of job \"%s\" lacks the finished tick %s", attempt->name, timestamptz_to_str(tick)),
			 errdetail("%s", detail),
			 errhint("Unless the ticks were reset on purpose, check that all servers have the same target, and that it has not lost data. "
					 "If work is still missing after this call, see \"After a restore or a failover\" in doc/job-repair.md.")));
}

void
zkl_attempt_raise_verdict(ZklAttempt *attempt)
{
	ZklCall    *call = &attempt->call;

	if (call->error == ZKL_CALL_UNMARKED)
		raise_unmarked(attempt);
	if (call->lacked != DT_NOBEGIN && !attempt->warned_of_lack)
		warn_of_lack(attempt, call->lacked,
					 !call->unmarked ?
					 "The open ticks that it lacks run again, unless they are skipped. The closed ones are lost." :
					 call->row == ZKL_ROW_MISSING ? "It has no row for the job." : "It has no tick for the job.");
	attempt->warned_of_lack = call->lacked != DT_NOBEGIN;
	if (call->lacked_behind != DT_NOBEGIN)
		warn_of_lack(attempt, call->lacked_behind,
					 "That tick was reopened, and is lost again. Ticks that were reopened before it can be missing too, and are not listed.");
	call->lacked_behind = DT_NOBEGIN;
	if (call->error == ZKL_CALL_OFF_SCHEDULE)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the last tick of job \"%s\" is not in this schedule", attempt->name),
				 errdetail("The last tick is %s.", timestamptz_to_str(call->plan.tick)),
				 errhint("To change a schedule, set first_at to its first new tick, with zk_job_schedule. "
						 "If the record was reset to another time, or the time zone data has changed, set it to a tick of the schedule with %s. "
						 "If it was an added tick, call zk_job_skip with it.",
						 call->has_target ? "zk_fence_once_reset in the target" : "zk_tick_reset")));
}

void
zkl_attempt_log_outcome(const ZklAttempt *attempt)
{
	if (attempt->call.outcome == ZKL_CALL_TOO_LATE)
		ereport(LOG,
				(errmsg("zklock: job \"%s\": too late for tick %s", attempt->name,
						timestamptz_to_str(zkl_call_missed_tick(&attempt->call))),
				 errhidestmt(true), errhidecontext(true)));
}

void
zkl_attempt_warn_of_gap(const ZklAttempt *attempt)
{
	const ZklPlan *plan = &attempt->call.plan;

	if (plan->abandoned != DT_NOBEGIN)
		ereport(WARNING,
				(errmsg("job \"%s\" gives up its unfinished tick %s", attempt->name,
						timestamptz_to_str(plan->abandoned))));
	if (plan->abandoned_added != DT_NOBEGIN)
		ereport(WARNING,
				(errmsg("job \"%s\" has lost its added tick %s", attempt->name,
						timestamptz_to_str(plan->abandoned_added))));
	if (plan->skipped > 0)
		ereport(WARNING,
				(errmsg_plural("job \"%s\" has missed %lld tick before %s",
							   "job \"%s\" has missed %lld ticks before %s",
							   plan->skipped, attempt->name, (long long) plan->skipped, timestamptz_to_str(plan->tick)),
				 !attempt->call.unmarked ?
				 errhint("zk_job_reopen runs missed ticks. "
						 "To keep future ticks open for longer, set or raise max_delay.") :
				 0));
}
