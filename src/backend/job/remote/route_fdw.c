/*-------------------------------------------------------------------------
 *
 * route_fdw.c
 *	  Run a job's command here, and reach its target through postgres_fdw.
 *
 * postgres_fdw commits the remote transaction together with the local one.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/spi.h"
#include "miscadmin.h"

#include "backend/job/remote/first_use.h"
#include "backend/job/remote/target.h"
#include "backend/job/route.h"

typedef struct FdwRoute
{
	ZklRoute	route;
	Oid			target;
} FdwRoute;

static Oid
target_of(const ZklRoute *route)
{
	return ((const FdwRoute *) route)->target;
}

static ZklTargetRow
last_tick(ZklRoute *route, const char *resource, TimestampTz *tick)
{
	return zkl_target_last_tick(target_of(route), resource, tick);
}

static const char *
function_name(ZklRoute *route, const char *function)
{
	return zkl_target_function_name(target_of(route), function);
}

/* Reading the progress has fixed a remote snapshot that is older than the lock. */
static void
end_reading(ZklRoute *route)
{
	bool		other_connections = zkl_target_connections(target_of(route)) > 1;

	SPI_commit();
	if (other_connections)
	{
		/* They would be mistaken for connections of the command. */
		zkl_target_disconnect(target_of(route));
		SPI_commit();
	}
}

static ZklTickRequest
make_request(const ZklRoute *route, int64 token, TimestampTz tick)
{
	ZklTickRequest request = {.target = target_of(route), .user = GetUserId(), .job = route->job, .place = route->place,
	.token = token, .tick = tick, .planned_after = route->planned_after};

	return request;
}

static bool
take_tick(ZklRoute *route, const ZklCommand *command, int64 token, TimestampTz tick)
{
	ZklTickRequest request = make_request(route, token, tick);

	return zkl_target_take_tick(&request);
}

/*
 * take_tick() has waited for a former holder, and has shown that the tick is free. The command needs a newer
 * remote snapshot, so that transaction is given up.
 */
static void
run(ZklRoute *route, const ZklCommand *command, int64 token, TimestampTz tick, ZklSession *session)
{
	ZklTickRequest request = make_request(route, token, tick);

	SPI_rollback();
	zkl_first_use_owe_tick(&request);
	zkl_target_forbid_dblink();
	zkl_command_execute(command, tick, session);
	zkl_target_refuse_other_writes(target_of(route), route->job);
	zkl_first_use_settle();
}

ZklRoute *
zkl_route_through_fdw(const char *job, Oid target)
{
	FdwRoute   *fdw = palloc0(sizeof(FdwRoute));

	zkl_target_check(target);
	fdw->target = target;
	fdw->route.job = job;
	fdw->route.mode_hint = "Omit the argument \"target\", or change the mode with zk_job_schedule.";
	fdw->route.last_tick = last_tick;
	fdw->route.function_name = function_name;
	fdw->route.end_reading = end_reading;
	fdw->route.take_tick = take_tick;
	fdw->route.run = run;
	return &fdw->route;
}
