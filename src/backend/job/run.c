/*-------------------------------------------------------------------------
 *
 * run.c
 *	  CALL zk_job_run: run the open ticks of a scheduled job.
 *
 * Each round reads the progress of the job without a lock, so a call with nothing due takes no
 * lock and writes nothing. If a tick is open, the round tries the lock and runs that one tick.
 *
 * With a target, the progress is a row in the target. The lock is transaction-level, and the tick
 * commits in the same remote transaction as the work.
 *
 * Without a target, the progress is a note at the coordinator (lock/ticks.c). The lock is
 * backend-level, so that the command can commit.
 *
 * No lock of the job outlives its round, whether the round ends normally or with an error. The lock
 * therefore cannot pass to another client of a pooler, and zklock.backend_level does not apply.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/resowner.h"
#include "utils/timestamp.h"

#include "backend/args.h"
#include "backend/functions.h"
#include "backend/guard/guard.h"
#include "backend/job/command.h"
#include "backend/job/mistakes.h"
#include "backend/job/present.h"
#include "backend/job/schedule.h"
#include "backend/job/session.h"
#include "backend/job/target.h"
#include "backend/lock/acquire.h"
#include "backend/lock/procedure.h"
#include "backend/lock/ticks.h"
#include "backend/preconditions.h"
#include "backend/row.h"

/* How often a tick is tried again after a serialization failure at the fence. */
#define MAX_CONFLICTS	3

enum
{
	ARG_NAME,
	ARG_COMMAND,
	ARG_EVERY,
	ARG_FIRST_AT,
	ARG_TIME_ZONE,
	ARG_TARGET,
	ARG_MAX_DELAY,
	ARG_RETRY
};

/* One call of zk_job_run. */
typedef struct Run
{
	const char *name;			/* in the database's encoding */
	char		lock[ZKL_NAME_MAX + 1]; /* the same in UTF-8 */
	ZklCommand	command;
	ZklCalendar calendar;
	Oid			target;			/* InvalidOid = none */
	bool		retry;

	ZklSession *session;
	ZklProgress progress;		/* as read last */
	ZklPlan		plan;			/* made from that */
	TimestampTz horizon;		/* this call runs no later tick */
	int			conflicts;		/* since the last completed tick */
	TimestampTz refused;		/* the target has refused this tick, or
								 * DT_NOBEGIN */
	TimestampTz done;			/* the last tick that this call completed, or
								 * DT_NOBEGIN */
	const char *outcome;		/* if it completed none */
} Run;

ZKL_SQL_FUNCTION(zkl_job_run);

static void
require_argument(FunctionCallInfo fcinfo, int argno, const char *name)
{
	if (PG_ARGISNULL(argno))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
				 errmsg("%s must not be null", name)));
}

static Run *
read_arguments(FunctionCallInfo fcinfo)
{
	Run		   *run = palloc0(sizeof(Run));
	const char *time_zone;

	zkl_name_argument(fcinfo, run->lock);
	require_argument(fcinfo, ARG_COMMAND, "command");
	require_argument(fcinfo, ARG_EVERY, "every");
	require_argument(fcinfo, ARG_FIRST_AT, "first_at");
	require_argument(fcinfo, ARG_TIME_ZONE, "time_zone");
	require_argument(fcinfo, ARG_RETRY, "retry");

	run->name = text_to_cstring(PG_GETARG_TEXT_PP(ARG_NAME));
	run->retry = PG_GETARG_BOOL(ARG_RETRY);
	time_zone = text_to_cstring(PG_GETARG_TEXT_PP(ARG_TIME_ZONE));
	zkl_refuse_cron_expression(fcinfo, ARG_EVERY);
	run->calendar = zkl_schedule_calendar(PG_GETARG_INTERVAL_P(ARG_EVERY), PG_GETARG_TIMESTAMP(ARG_FIRST_AT),
										  time_zone,
										  PG_ARGISNULL(ARG_MAX_DELAY) ? NULL : PG_GETARG_INTERVAL_P(ARG_MAX_DELAY));
	zkl_refuse_moving_start(fcinfo, ARG_FIRST_AT, &run->calendar);
	zkl_warn_about_offset(fcinfo, ARG_FIRST_AT, &run->calendar, time_zone);
	if (!PG_ARGISNULL(ARG_TARGET))
	{
		if (!run->retry)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("retry cannot be false for a job with a target"),
					 errdetail("A failed run leaves no record in the target, so its tick is tried again.")));
		run->target = PG_GETARG_OID(ARG_TARGET);
		zkl_target_check(run->target);
	}
	run->command = zkl_command_parse(run->name, text_to_cstring(PG_GETARG_TEXT_PP(ARG_COMMAND)),
									 !OidIsValid(run->target));
	return run;
}

static void
read_progress(Run *run)
{
	ZklProgress *progress = &run->progress;
	TimestampTz last = DT_NOBEGIN;
	TimestampTz unfinished = DT_NOBEGIN;

	if (OidIsValid(run->target))
		(void) zkl_target_last_tick(run->target, run->name, &last);
	else
		zkl_tick_progress(run->lock, &last, &unfinished);
	progress->has_last = last != DT_NOBEGIN;
	progress->last = last;
	progress->has_unfinished = unfinished != DT_NOBEGIN;
	progress->unfinished = unfinished;
}

/* Reads the progress and makes the plan. Returns false, and sets the outcome, if no tick is open. */
static bool
find_open_tick(Run *run)
{
	TimestampTz now;

	read_progress(run);
	now = GetCurrentTimestamp();

	/* A fixed horizon lets a job that is slower than its period return. */
	if (run->done == DT_NOBEGIN)
		run->horizon = now;
	run->plan = zkl_calendar_plan(&run->calendar, &run->progress, run->retry, now, run->horizon);
	if (run->plan.verdict == ZKL_VERDICT_OFF_SCHEDULE)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the last tick of job \"%s\" is not in this schedule", run->name),
				 errdetail("The last tick is %s.", timestamptz_to_str(run->plan.tick)),
				 errhint("To change a schedule, set first_at to its first new tick, on all servers. "
						 "If the record was reset to another time, or the time zone data has changed, set it to a tick of the schedule with %s.",
						 OidIsValid(run->target) ? "zk_fence_once_reset in the target" : "zk_tick_reset")));
	run->outcome = run->plan.verdict == ZKL_VERDICT_TOO_LATE ? "too late" : "not due";
	return run->plan.verdict == ZKL_VERDICT_RUN;
}

static void
warn_about_gap(const Run *run)
{
	if (run->plan.gives_up)
		ereport(WARNING,
				(errmsg("job \"%s\" abandons its unfinished tick %s", run->name,
						timestamptz_to_str(run->progress.unfinished))));
	if (run->plan.skipped > 0)
		ereport(WARNING,
				(errmsg_plural("job \"%s\" skips %lld tick before %s", "job \"%s\" skips %lld ticks before %s",
							   run->plan.skipped, run->name, (long long) run->plan.skipped,
							   timestamptz_to_str(run->plan.tick)),
				 errhint("Set or raise max_delay to run missed ticks later.")));
}

/* Returns the fencing token, or 0 if the lock is taken. The command cannot release the lock. */
static int64
try_lock(Run *run)
{
	int64		token = zkl_acquire_for_job(run->lock, OidIsValid(run->target));
	ZklHold    *hold = zkl_holds_find(run->lock);

	if (token == 0)
	{
		run->outcome = "busy";
		return 0;
	}
	hold->of_job = true;
	hold->job_count = hold->backend_count;
	return token;
}

/*
 * Releases the lock at once, with any acquires of it that the command has left. The work must be
 * committed, or certain to abort. A loss is noted first, so that it is still reported as ZK001.
 */
static void
release_lock(const Run *run)
{
	zkl_guard_refresh();
	for (ZklHold *hold; (hold = zkl_holds_next(run->lock, NULL)) != NULL;)
		zkl_hold_drop(hold);
}

/*
 * Presents the token and takes the planned tick in the remote transaction. Returns false if
 * another holder came first; the caller must then roll back, to get a new remote snapshot.
 */
static bool
take_tick_at_target(Run *run, int64 token)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	TimestampTz tick = run->plan.tick;
	bool		exit_on_error = ExitOnAnyError;
	volatile bool taken = false;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	ExitOnAnyError = false;
	PG_TRY();
	{
		taken = zkl_target_present(run->target, run->name, token, &tick);
		if (!taken)
			run->refused = tick;
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		ErrorData  *error;

		ExitOnAnyError = exit_on_error;
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
		MemoryContextSwitchTo(context);
		CurrentResourceOwner = owner;
		if (error->sqlerrcode != ERRCODE_T_R_SERIALIZATION_FAILURE || ++run->conflicts > MAX_CONFLICTS)
		{
			/* ReThrowError() would not make the error FATAL. */
			if (exit_on_error)
				ThrowErrorData(error);
			ReThrowError(error);
		}
		taken = false;
	}
	PG_END_TRY();
	ExitOnAnyError = exit_on_error;
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return taken;
}

/* Runs the open tick of a job with a target. Returns true if another round should follow. */
static bool
run_with_target(Run *run)
{
	bool		other_connections;
	int64		token;

	if (run->plan.tick == run->refused)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the target of job \"%s\" refuses tick %s, but does not show it as done", run->name,
						timestamptz_to_str(run->refused)),
				 errhint("Check whether the ticks of the job were reset during this call.")));

	/*
	 * Reading the progress has fixed a remote snapshot that is older than the
	 * lock.
	 */
	other_connections = zkl_target_connections(run->target) > 1;
	SPI_commit();
	if (other_connections)
	{
		/* They would be mistaken for connections of the command. */
		zkl_target_disconnect(run->target);
		SPI_commit();
	}

	token = try_lock(run);
	if (token == 0)
		return false;
	if (!take_tick_at_target(run, token))
	{
		SPI_rollback();
		return true;
	}
	if (run->plan.tick <= run->done)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the target of job \"%s\" has lost tick %s, which this call committed", run->name,
						timestamptz_to_str(run->done)),
				 errhint("Check whether the ticks of the job were reset during this call, or the target failed over.")));
	zkl_present_confirm_at_commit(run->target, run->name, token, run->plan.tick);
	zkl_command_execute(&run->command, run->plan.tick, run->session);
	zkl_target_refuse_other_writes(run->target, run->name);
	SPI_commit();
	warn_about_gap(run);
	run->done = run->plan.tick;
	run->conflicts = 0;
	return true;
}

/* Runs the open tick of a job without a target. Returns true if another round should follow. */
static bool
run_without_target(Run *run)
{
	ZklTickClaim *claim;
	int64		token;

	token = try_lock(run);

	/* The previous holder may have advanced the job since it was read. */
	if (token == 0 || !find_open_tick(run))
		return false;
	claim = zkl_tick_claim_as_holder(run->lock, token, run->plan.tick, run->retry);
	if (claim == NULL)
		return true;
	warn_about_gap(run);

	/* The first snapshot of the command must be newer than the lock. */
	SPI_commit();
	zkl_command_execute(&run->command, run->plan.tick, run->session);
	SPI_commit();
	zkl_tick_complete(claim);
	run->done = run->plan.tick;
	return true;
}

/* Each round has its own SPI connection, which frees the memory of the round. */
static bool
run_round(Run *run, const char *procedure)
{
	MemoryContext context = CurrentMemoryContext;
	volatile bool more = false;

	CHECK_FOR_INTERRUPTS();
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);
	zkl_procedure_commit_as_caller(procedure);
	PG_TRY();
	{
		if (find_open_tick(run))
		{
			zkl_session_reset(run->session);
			more = OidIsValid(run->target) ? run_with_target(run) : run_without_target(run);
			release_lock(run);
			zkl_session_end_tick(run->session);
		}
	}
	PG_CATCH();
	{
		ErrorData  *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();		/* see zkl_has_written() */
		release_lock(run);
		zkl_session_abort_tick(run->session);
		ReThrowError(error);
	}
	PG_END_TRY();
	(void) SPI_finish();
	return more;
}

/* Runs the open ticks for the CALL of a procedure, and returns its result: outcome and tick. */
static Datum
run_ticks(FunctionCallInfo fcinfo, const char *procedure, Run *run)
{
	ZklRow		row = {.n = 0};

	zkl_procedure_check_commit(fcinfo, procedure, NULL);

	/*
	 * The lock would not exclude its own holder, such as a job that calls
	 * itself.
	 */
	if (zkl_holds_find(run->lock) != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this backend already holds the lock of job \"%s\"", run->name),
				 errhint("%s acquires and releases that lock itself.", procedure)));

	run->session = zkl_session_create();
	run->refused = run->done = DT_NOBEGIN;
	if (RecoveryInProgress())
		run->outcome = "standby";
	else
	{
		while (run_round(run, procedure))
			continue;
	}

	zkl_row_put_text(&row, run->done != DT_NOBEGIN ? "done" : run->outcome);
	if (run->done != DT_NOBEGIN)
		zkl_row_put(&row, TimestampTzGetDatum(run->done));
	else
		zkl_row_put_null(&row);
	return zkl_row_only(fcinfo, &row);
}

/*
 * zk_job_run(name text, command text, every interval, first_at timestamp, time_zone text,
 * target regclass, max_delay interval, retry boolean, INOUT outcome text, INOUT tick timestamptz)
 */
Datum
zkl_job_run(PG_FUNCTION_ARGS)
{
	zkl_refuse_wrong_process();
	return run_ticks(fcinfo, "zk_job_run", read_arguments(fcinfo));
}
