/*-------------------------------------------------------------------------
 *
 * slew.c
 *	  How much is the own clock off its rate?
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "common/slew.h"

/*
 * The kernel slews CLOCK_MONOTONIC together with CLOCK_BOOTTIME, but never CLOCK_MONOTONIC_RAW. The
 * slew is the difference of their rates. adjtimex() would tell it too, but systemd's filter
 * @system-service kills a process that calls it.
 */

/* Times are in nanoseconds. Over a shorter interval than MIN_INTERVAL, the last result stands. */
#define FIRST_INTERVAL	1000000
#define MIN_INTERVAL	500000000
#define READINGS		5

/* Both clocks at one instant. */
typedef struct Sample
{
	int64_t		raw;
	int64_t		slewed;
} Sample;

static int64_t
read_clock(clockid_t clock)
{
	struct timespec time = {0};

	(void) clock_gettime(clock, &time);
	return (int64_t) time.tv_sec * 1000000000 + time.tv_nsec;
}

/* The process can be preempted between two clocks, so the fastest of several readings counts. */
static Sample
take_sample(void)
{
	Sample		sample = {0};
	int64_t		fastest = INT64_MAX;

	for (int i = 0; i < READINGS; i++)
	{
		int64_t		before = read_clock(CLOCK_MONOTONIC_RAW);
		int64_t		slewed = read_clock(CLOCK_MONOTONIC);
		int64_t		took = read_clock(CLOCK_MONOTONIC_RAW) - before;

		if (took >= fastest)
			continue;
		fastest = took;
		sample.raw = before + took / 2;
		sample.slewed = slewed;
	}
	return sample;
}

int
zkl_slew_read(void)
{
	static Sample last = {0};
	static int	slew = 0;
	Sample		now = take_sample();
	double		rate;

	if (now.raw == 0 || (last.raw != 0 && now.raw - last.raw < MIN_INTERVAL))
		return slew;
	if (last.raw == 0)
		for (last = now; now.raw - last.raw < FIRST_INTERVAL && now.slewed - last.slewed < FIRST_INTERVAL;)
			now = take_sample();
	rate = (double) (now.slewed - last.slewed) / (double) (now.raw - last.raw);
	slew = rate < 2 ? (int) (1e6 * (rate - 1)) : ZKL_SLEW_MAX;
	last = now;
	return slew;
}
