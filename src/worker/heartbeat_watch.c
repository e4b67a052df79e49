/*-------------------------------------------------------------------------
 *
 * heartbeat_watch.c
 *	  Decide whether heartbeats keep failing. The header has the rule.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "worker/heartbeat_watch.h"

#define MIN_ROUNDS	3

static ZklTime
clamp(ZklTime value, ZklTime most)
{
	return value < 0 ? 0 : value > most ? most : value;
}

/*
 * Accounts for the time since the previous sample. No coordinator's period is longer than T/8. Of the
 * time without a connection, only the first T/4 counts, because a longer outage has an entry of its own.
 */
static void
count_time(ZklHeartbeatWatch *watch, const ZklHeartbeatSample *sample)
{
	const ZklHeartbeatSample *last = &watch->last;
	ZklTime		elapsed = last->now != 0 ? sample->now - last->now : 0;
	ZklTime		counted = last->connected ? elapsed :
		clamp(watch->connected_at + sample->timeout / 4 - last->now, elapsed);
	ZklTime		on_time = last->has_lease ?
		clamp(watch->acknowledged_at + sample->timeout / 8 - last->now, counted) : 0;

	watch->overdue = clamp(clamp(watch->overdue - on_time, sample->timeout) + counted - on_time, sample->timeout);
	if (last->connected)
		watch->connected_at = sample->now;
	if (sample->explained)
		watch->overdue = 0;
	if (sample->acknowledged != last->acknowledged)
		watch->acknowledged_at = sample->now;
	if (watch->overdue == 0)
	{
		watch->rounds = 0;
		watch->is_failing = false;
	}
}

/* One lost connection fails many heartbeats, and so does one outage. Each is one round. */
static void
count_rounds(ZklHeartbeatWatch *watch, const ZklHeartbeatSample *sample)
{
	bool		is_new = sample->now - watch->round_at >= sample->timeout / 16;

	if (is_new && sample->connected)
		watch->has_connected = true;
	if (!is_new || !watch->has_connected || sample->failed == watch->last.failed)
		return;
	watch->rounds += watch->rounds < MIN_ROUNDS;
	watch->round_at = sample->now;
	watch->has_connected = false;
}

/* The epoch changes once for each lapse or new session, even if the worker was stopped meanwhile. */
static void
count_lapses(ZklHeartbeatWatch *watch, const ZklHeartbeatSample *sample)
{
	if (!sample->has_lease)
		return;
	if (watch->has_had_lease && sample->epoch != watch->epoch)
	{
		if (watch->recovered_at != 0 && sample->now - watch->recovered_at < 2 * sample->timeout)
			watch->lapsing_until = sample->now + 2 * sample->timeout;
		watch->recovered_at = sample->now;
	}
	watch->has_had_lease = true;
	watch->epoch = sample->epoch;
}

bool
zkl_heartbeats_keep_failing(ZklHeartbeatWatch *watch, const ZklHeartbeatSample *sample)
{
	count_time(watch, sample);
	count_rounds(watch, sample);
	count_lapses(watch, sample);
	watch->last = *sample;
	if (watch->rounds == MIN_ROUNDS && watch->overdue >= sample->timeout / 2)
		watch->is_failing = true;
	return watch->is_failing || sample->now < watch->lapsing_until;
}
