/*-------------------------------------------------------------------------
 *
 * loss.c
 *	  What the worker does when the ensemble has lost acknowledged writes.
 *
 * An election on a faulty version, or a restore from a backup, loses the latest writes of all
 * clients. The worker notices that only by its own writes: a heartbeat is gone (heartbeats.c), or a
 * node that it has deleted is back (suspects.c).
 *
 * The node of another server's holder may be gone too. That server notices it on its next
 * connection, but relies on its lease until then. The lease ends within T of the loss, so this
 * server grants nothing for that time. It assumes that the other servers have its own T.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>

#include "zookeeper/internal.h"

/* zk_session.trouble shows a loss for this long after grants resume. The shipped alert needs ten minutes. */
#define SHOWN_FOR	ZKL_MS(30 * 60 * 1000)

/* Tell the worker what follows from the latest loss, which an earlier worker may have noticed. */
void
zk_loss_publish(Zk *zk, ZklTime now)
{
	ZklTime		until = zk->survivor->no_grants_until;
	ZklEvent   *event;

	if (until == 0 || now >= until + SHOWN_FOR)
		return;
	zk_event(zk, ZKL_EVENT_WRITES_LOST)->deadline = until;
	event = zk_event(zk, ZKL_EVENT_TROUBLE);
	event->cause = ZKL_TROUBLE_LOST_WRITES;
	event->timeout = until + SHOWN_FOR - now;
	snprintf(event->text, sizeof(event->text),
			 "ZooKeeper has lost acknowledged writes in an election or a restore, so finished ticks can run again; see the server log");
}

/* The ensemble has lost a write of this server. Further signs of the same loss are not logged. */
void
zk_loss_noticed(Zk *zk, ZklTime now)
{
	Survivor   *survivor = zk->survivor;
	bool		is_new = now >= survivor->no_grants_until;
	char		detail[320];

	survivor->no_grants_until = Max(survivor->no_grants_until, now + survivor->longest_timeout);
	zk_loss_publish(zk, now);
	if (!is_new)
		return;
	snprintf(detail, sizeof(detail),
			 "The cause is an election on a faulty version of ZooKeeper, or a restore from a backup. "
			 "Finished ticks can run again, and a lock may have had two holders. This server grants no lock for %ld ms.",
			 (long) (survivor->longest_timeout / 1000));
	zk->target.host->log(ZKL_LOG_WARNING, "zklock: ZooKeeper has lost acknowledged writes", detail,
						 "Check the work of recent ticks, recent changes to jobs, and the version of ZooKeeper. "
						 "After a restore, see \"Rebuilding the coordinator\" in the manual.");
}
