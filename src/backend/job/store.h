/*-------------------------------------------------------------------------
 *
 * store.h
 *	  Read and write job records at the coordinator.
 *
 * Every change is a conditional write, in the loop of zkl_store_change.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_STORE_H
#define ZKL_STORE_H

#include "backend/job/rules/record.h"
#include "common/clock.h"
#include "common/lockname.h"
#include "shared/desk.h"

/* How long the coordinator may take to answer one query, in ms. */
#define ZKL_STORE_TIMEOUT_MS	2000

/* How long a backend that is to stop may still wait for the coordinator, in ms. */
#define ZKL_STORE_GRACE_MS		500

typedef enum ZklStoreUse
{
	ZKL_STORE_REQUIRED,			/* a failure raises an error */
	ZKL_STORE_OPERATOR,			/* the same, with the mailbox for operators */
	ZKL_STORE_OPTIONAL,			/* a failure sets "failed", and ends the loop */
	ZKL_STORE_BRIEF				/* the same; see zkl_store_init_brief() */
} ZklStoreUse;

typedef struct ZklStore
{
	char		name[ZKL_NAME_MAX + 1]; /* of the job, in UTF-8 */
	ZklStoreUse use;
	bool		failed;
	bool		sent;			/* a write was sent, and may have been
								 * executed */

	/* The result of the last read. */
	bool		exists;
	bool		invalid;

	/* For store.c. */
	int64		version;
	int			total;
	int			conflicts;
	ZklTime		since;
	ZklTime		until;			/* if brief */
	ZklTime		interruptible_at;	/* likewise */

	/* These are large, and must be last. */
	ZklRecord	record;			/* empty if there is none, or it is invalid */
	ZklRecord	as_read;		/* for store.c */
} ZklStore;

extern void zkl_store_init(ZklStore *store, const char *name, ZklStoreUse use);

/*
 * Prepares an optional change while interrupts are held. All its queries together take at most
 * "limit_ms". After "grace_ms", a pending interrupt ends them too. Without a lease, none is made.
 */
extern void zkl_store_init_brief(ZklStore *store, const char *name, int limit_ms, int grace_ms);

/* Reads the current record. */
extern void zkl_store_read(ZklStore *store);

/* Reads with one request. The result can be slightly old, and must not be written. */
extern void zkl_store_peek(ZklStore *store);

/* Has the caller changed the record since it was read? */
extern bool zkl_store_is_changed(const ZklStore *store);

/* Writes the record if the caller has changed it. Returns false if the stored one has changed meanwhile. */
[[nodiscard]]
extern bool zkl_store_write(ZklStore *store);

/*
 * Reads the record, runs the statement that follows, and writes what that has changed. If the stored record has changed
 * meanwhile, it begins again. "break" ends it without a write.
 *
 *	zkl_store_change(store)
 *		store->record.paused = true;
 *
 * The second form evaluates "write" in place of zkl_store_write().
 */
#define zkl_store_change(store)		zkl_store_change_by(store, zkl_store_write(store))
#define zkl_store_change_by(store, write) \
	for (bool is_stored = false; !is_stored && (zkl_store_read(store), true); is_stored = (write))

/* Removes the record, with the same result. */
[[nodiscard]]
extern bool zkl_store_remove(ZklStore *store);

/* Raises 55000 if the record is invalid. */
extern void zkl_store_require_valid(const ZklStore *store);

/* The same, and raises 42704 if it has no schedule. */
extern void zkl_store_require_schedule(const ZklStore *store);

/*
 * Does the queue of the job's lock have a contender with this token? An attempt was granted the lock, so
 * it holds it for as long as its contender exists.
 */
[[nodiscard]]
extern bool zkl_store_queue_has(const ZklStore *store, int64 token);

/* Reads the job's tick record. Returns false if the coordinator does not answer, or that record is invalid. */
[[nodiscard]]
extern bool zkl_store_read_progress(const ZklStore *store, ZklProgress *progress);

#endif							/* ZKL_STORE_H */
