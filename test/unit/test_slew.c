/*-------------------------------------------------------------------------
 *
 * test_slew.c
 *	  The slew of the clock, measured on simulated clocks.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdlib.h>
#include <time.h>

#include "check.h"

static double raw_ns = 1e12;
static double slewed_ns = 2e12;
static int	ppm = 0;

/* The reading before which the process is preempted; counts down. */
static int	preempted_at = 0;

static void
pass_time(double seconds)
{
	raw_ns += seconds * 1e9;
	slewed_ns += seconds * (1e9 + ppm * 1e3);
}

static int
simulated_gettime(clockid_t clock, struct timespec *time)
{
	long long	now;

	pass_time(--preempted_at == 0 ? 0.1 : 50e-9);
	now = (long long) (clock == CLOCK_MONOTONIC_RAW ? raw_ns : slewed_ns);
	time->tv_sec = now / 1000000000;
	time->tv_nsec = now % 1000000000;
	return 0;
}

#define clock_gettime simulated_gettime
#include "common/slew.c"		/* NOLINT(bugprone-suspicious-include) */

static int
is_measured(void)
{
	return abs(zkl_slew_read() - ppm) <= 2;
}

int
main(void)
{
	ppm = -83333;
	CHECK(is_measured(), "the first call finds a slew that began earlier");
	CHECK(is_measured(), "a call just afterwards keeps it");
	ppm = 0;
	for (int reading = 1; reading <= 3 * READINGS; reading++)
	{
		pass_time(1);
		preempted_at = reading;
		CHECK(is_measured(), "a preempted reading is not taken for a slew");
	}
	pass_time(0.1);
	ppm = 50000;
	pass_time(0.9);
	CHECK(!is_measured(), "a new slew is first found in part");
	pass_time(1);
	CHECK(is_measured(), "and in full within two seconds");
	return check_done();
}
