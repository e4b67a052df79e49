/*-------------------------------------------------------------------------
 *
 * test_run_timing.c
 *	  The schedule of zklock-run keeps the margins that its manual states.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "run/timing.h"

#include "check.h"

int
main(void)
{
	static const int periods_ms[] = {100, 1000, 10000, 3600000};
	const ZklTime confirmed = ZKL_MS(86400000);

	for (size_t i = 0; i < sizeof(periods_ms) / sizeof(periods_ms[0]); i++)
	{
		ZklTime		grace = ZKL_MS(periods_ms[i]);
		ZklTime		sigterm = time_of_sigterm(confirmed, grace);
		ZklTime		sigkill = time_of_sigkill(confirmed, grace);

		CHECK(time_of_check(confirmed, grace) < sigterm, "%d ms: a check precedes SIGTERM", periods_ms[i]);
		CHECK(sigterm == confirmed + grace / 2, "%d ms: SIGTERM comes after half of it", periods_ms[i]);
		CHECK(sigterm < sigkill, "%d ms: SIGKILL follows", periods_ms[i]);
		CHECK(sigkill + grace / 5 <= confirmed + grace, "%d ms: a fifth is left after SIGKILL", periods_ms[i]);
	}
	CHECK(poll_timeout(TIME_NEVER) <= 100, "a wait notices the end of a suspension soon");
	CHECK_INT(poll_timeout(zkl_now() - 1), 0, "a time that has passed needs no wait");
	return check_done();
}
