/*-------------------------------------------------------------------------
 *
 * latch.c
 *	  Wait on the backend's latch, and check the connection to the client.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>

#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/dest.h"
#include "tcop/tcopprot.h"
#include "utils/snapmgr.h"

#include "backend/latch.h"
#include "common/clock.h"
#include "common/compat.h"

/* From libpq/libpq.h, which wants the headers of libraries that we have no use for. */
extern bool pq_check_connection(void);
extern PGDLLIMPORT struct WaitEventSet *FeBeWaitSet;

/* How often a backend that waits looks whether its client is still there, whatever
 * client_connection_check_interval says. */
#define CLIENT_CHECK_MS		1000

/*
 * Does this process have a connection to a client? MyProcPort does not tell, because pglogical's
 * workers set it to an empty struct. Nor does whereToSendOutput, which a worker can redirect to a
 * message queue. Only pq_init() creates the wait event set.
 */
static bool
has_client(void)
{
	return MyProcPort != NULL && FeBeWaitSet != NULL;
}

/*
 * Whoever waits has a place in a queue, and may be granted what nobody will use. So once a
 * second this looks whether the client is still there, and does not sleep, since the look resets
 * the latch. A background worker has no client.
 */
void
zkl_sleep(long ms, uint32 *wait_event, const char *name)
{
	static ZklTime next_look = 0;
	ZklTime		now = zkl_now();

	if (*wait_event == 0)
		*wait_event = WaitEventExtensionNew(name);
	if (now >= next_look)
	{
		next_look = now + ZKL_MS(CLIENT_CHECK_MS);
		if (has_client() && !pq_check_connection())
			ClientConnectionLost = InterruptPending = true;
	}
	else
	{
		/* that of a look into the catalog, for a message of ours */
		InvalidateCatalogSnapshotConditionally();
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
						 Max(Min(ms, (next_look - now) / 1000 + 1), 1), *wait_event);
		ResetLatch(MyLatch);
	}
	CHECK_FOR_INTERRUPTS();
}

/*
 * The socket is the first member of the Port, whose header wants those of libraries that we
 * have no use for.
 */
bool
zkl_client_can_hear(int ms)
{
	struct pollfd socket = {.events = POLLOUT};

	if (!has_client() || whereToSendOutput != DestRemote)
		return true;
	socket.fd = *(pgsocket *) MyProcPort;
	return poll(&socket, 1, ms) > 0;
}

static bool
set_cork(pgsocket socket, int on)
{
	return setsockopt(socket, IPPROTO_TCP, TCP_CORK, &on, sizeof(on)) == 0;
}

/* The first exit callback to run, just after the FATAL was written to the socket. */
static void
send_urgent_byte(int code, Datum arg)
{
	pgsocket	socket = DatumGetInt32(arg);

	(void) send(socket, "", 1, MSG_OOB | MSG_DONTWAIT | MSG_NOSIGNAL);
	(void) set_cork(socket, 0);
}

/*
 * When Pgpool-II gets a FATAL on an idle connection and does not know its code, it waits without
 * bound for the same message from the standbys, and its client hangs. But it first checks the
 * socket for an exceptional condition, and then closes the session. So one byte of urgent data
 * follows the FATAL, and TCP_CORK puts both into one segment. Other clients never read the byte,
 * since it is out of band and comes after the last message.
 */
void
zkl_client_mark_last_message(void)
{
	pgsocket	socket;

	if (!has_client() || whereToSendOutput != DestRemote)
		return;
	socket = *(pgsocket *) MyProcPort;
	if (set_cork(socket, 1))
		before_shmem_exit(send_urgent_byte, Int32GetDatum(socket));
}
