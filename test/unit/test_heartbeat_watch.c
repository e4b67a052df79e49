/*-------------------------------------------------------------------------
 *
 * test_heartbeat_watch.c
 *	  When heartbeats count as failing, for sequences of events at T = 16 s.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "worker/heartbeat_watch.h"

#include "check.h"

/*
 * Each character of "events" is one period of a second, and what happens at its end:
 *
 *	+	a heartbeat is acknowledged		x	one fails on a connection
 *	.	nothing, with a connection		_	one fails without a connection
 *	L	the lease is current again after a lapse
 *	E	one fails on a connection, and another entry has the cause
 *
 * Returns the verdict for each period: "!" if heartbeats keep failing, and otherwise a blank.
 */
static const char *
verdicts(const char *events)
{
	static char result[128];
	ZklHeartbeatWatch watch = {0};
	ZklHeartbeatSample sample = {.now = ZKL_MS(100000), .timeout = ZKL_MS(16000), .has_lease = true};
	size_t		n = 0;

	for (; events[n] != '\0' && n < sizeof(result) - 1; n++)
	{
		sample.now += ZKL_MS(1000);
		sample.connected = events[n] != '_';
		sample.explained = events[n] == 'E';
		sample.acknowledged += strchr("+L", events[n]) != NULL;
		sample.failed += strchr("x_E", events[n]) != NULL;
		sample.epoch += events[n] == 'L';
		result[n] = zkl_heartbeats_keep_failing(&watch, &sample) ? '!' : ' ';
	}
	result[n] = '\0';
	return result;
}

int
main(void)
{
	static const char *const harmless[][2] = {
		{"+++++++++++++++++++++++++", "a healthy coordinator"},
		{"+....+....+....+....+....+....+....+", "a distant one"},
		{"++x+++x+++x+++x+++x+++x+++x+++x+++x+", "occasional failures"},
		{"++______________________________L+++", "one long outage"},
		{"++____+++____+++____+++____+++____++", "a rolling restart"},
		{"++....__....__...+++++", "a silent leader"},
		{"++............+++x+x+x+", "a pause of the worker"},
		{"++EEEEEEEEEEEEEEEEEEEEEEEEL+++", "a cause that has its own entry"},
		{"+L++++++++++++++++++++++++++++++++L+", "two lapses that are far apart"},
	};
	static const char *const failing[][3] = {
		{"+xxxxxxxxxxxx+++++++++++++",
		"          !!!!!!!!!!!!!!  ", "errors for each heartbeat"},
		{"+..._..._..._..._+++++++++++++++++",
		"            !!!!!!!!!!!!!!!!!!!!  ", "no answer on any connection"},
		{"+xxxxx+xxxxx+xxxxx+xxxxx",
		"                  !!!!!!", "occasional successes"},
		{"+___.___.___.___",
		"             !!!", "connections that end at once"},
		{"+L++++L++++++++++++++++++++++++++++++++",
		"      !!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!! ", "two lapses"},
	};

	for (size_t i = 0; i < sizeof(harmless) / sizeof(harmless[0]); i++)
		CHECK(strchr(verdicts(harmless[i][0]), '!') == NULL, "no report for %s", harmless[i][1]);
	for (size_t i = 0; i < sizeof(failing) / sizeof(failing[0]); i++)
		CHECK_STR(verdicts(failing[i][0]), failing[i][1], failing[i][2]);
	return check_done();
}
