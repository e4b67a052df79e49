/*-------------------------------------------------------------------------
 *
 * slew.h
 *	  How much is the own clock off its rate?
 *
 * All that the lease rules of both coordinators assume of clocks is their rates, and is
 * said here once. A server's clock runs at most 8.3 % fast against real time: that is
 * what chronyd slews by at most, unless told otherwise (maxslewrate), for example for
 * minutes after a virtual machine came back late; ntpd and timesyncd do 0.05 %. That is
 * in epsilon, which is T/10 at least. And our own clock may be as slow as it was measured
 * to be slewed in the last second, which is added. A new slew is added in full after at
 * most two seconds. Until then, T/10 covers the slew of either clock, but not that of both.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_SLEW_H
#define ZKL_SLEW_H

#include "common/clock.h"

/* Whoever is off by more has no clock; ppm. */
#define ZKL_SLEW_MAX	83334

/*
 * The mean slew since the last measurement, in ppm, fast or slow; 0 if the kernel has no raw clock.
 * Call it once a second, from one thread. The first call measures for a millisecond.
 */
extern int	zkl_slew_read(void);

/* max(500 ms, T/10), and what the own clock is off in T. */
static inline ZklTime
zkl_epsilon(ZklTime timeout, int slew)
{
	ZklTime		epsilon = timeout / 10 > ZKL_MS(500) ? timeout / 10 : ZKL_MS(500);

	if (slew < 0)
		slew = -slew;
	if (slew > ZKL_SLEW_MAX)
		slew = ZKL_SLEW_MAX;
	return epsilon + timeout / 1000 * slew / 1000;
}

#endif							/* ZKL_SLEW_H */
