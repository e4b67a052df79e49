/*-------------------------------------------------------------------------
 *
 * inquire.h
 *	  What a backend asks of the coordinator.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_INQUIRE_H
#define ZKL_INQUIRE_H

#include "shared/desk.h"

/*
 * Ask, and wait for the answer at most "timeout" ms; ZK003 after that. Interruptible.
 * The holder of a job's lock waits for the job's records for up to the session timeout.
 * Time spent waiting behind other backends that get their answers does not count.
 * One that only looks leaves a desk to operators. The answer is a palloc'd copy of the
 * desk.
 */
extern ZklDesk *zkl_inquire(const ZklQuestion *question, bool looks, int timeout);

/*
 * The same for a query that is optional. It returns NULL instead of raising an error, and reads no
 * catalog.
 */
extern ZklDesk *zkl_inquire_quietly(const ZklQuestion *question, int timeout);

/*
 * The same while interrupts are held. The wait ends at "until", whatever other backends do. From
 * "interruptible_at" on, a pending cancel or termination ends it too.
 */
extern ZklDesk *zkl_inquire_briefly(const ZklQuestion *question, ZklTime until, ZklTime interruptible_at);

/*
 * The same for those who look for deadlocks, and have something else to wait for. To begin
 * fails while others ask and no desk is free. The latch is set when there is an answer, which
 * is taken once. One question at a time; it can be dropped at any moment.
 */
typedef enum ZklInquiry
{
	ZKL_INQUIRY_NONE,			/* nothing was asked, or it was given up: ask
								 * again */
	ZKL_INQUIRY_ASKED,
	ZKL_INQUIRY_ANSWERED
} ZklInquiry;

extern bool zkl_inquiry_begin(const ZklQuestion *question);
extern ZklInquiry zkl_inquiry_look(ZklDesk *answer);
extern void zkl_inquiry_drop(void);

#endif							/* ZKL_INQUIRE_H */
