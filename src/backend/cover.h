/*-------------------------------------------------------------------------
 *
 * cover.h
 *	  Keep the loss of a backend-level lock until the client learns of it.
 *
 * A loss is "reported" once the client has got ZK001 for that lock, or false from
 * zk_lock_is_held. Only a reported loss is ended by an acquire. Before that, the caller may be a
 * helper inside the work of an outer holder, and its release would leave that holder without a
 * lock and without an error.
 *
 * Such an acquire takes the lock anew, and the new hold "covers" the lost one. A covered hold is
 * not in zkl_holds, so the guard lets statements pass. It keeps its entry and its count, and
 * returns to zkl_holds when the new backend-level holds are released:
 *
 *	step				zkl_holds		covered		statements
 *	-----------------	-------------	---------	----------
 *	outer acquire		token 7						pass
 *	loss				token 7, lost				fail
 *	helper's acquire	token 9			token 7		pass
 *	helper's release	token 7, lost				fail
 *
 * A hold returns at the next statement or lock function, not at the release itself. The
 * transaction of the helper can therefore still commit.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_COVER_H
#define ZKL_COVER_H

#include "backend/holds.h"

/* The number of covered holds. */
extern int	zkl_ncovered;

/* False if no hold in zkl_holds has the flag "reported". */
extern bool zkl_any_reported;

/* The client learns that the lock with this name (UTF-8) has lapsed or is lost. Allocates nothing. */
extern void zkl_note_reported(const char *name);

/*
 * The client uses its locks again, so it takes a reported lapse to be over. A covered hold stays reported only
 * if its cover does. A release is no such use, because the error may still be on its way to the outer holder.
 */
extern void zkl_forget_covered_reports(void);

/*
 * This hold is lost, forgotten or no longer backend-level, so it covers nothing. zkl_uncover() looks at the
 * covered holds only after such a call for one of their names. Allocates nothing.
 */
extern void zkl_note_hold_ended(const ZklHold *hold);

/* An acquire has succeeded, and has no holds yet. Drops or covers its superseded holds, which moves holds. */
extern void zkl_replace_superseded(void);

/*
 * Bring back each covered hold whose cover is released or lost. For a commit, a cover that lasts
 * until the transaction ends is enough. Moves no hold.
 */
extern void zkl_uncover(bool for_commit);

/* Bring back the covered holds of this name (UTF-8), even if they have a cover. Moves no hold. */
extern void zkl_uncover_name(const char *name);

/* Is the hold with this name (UTF-8) and token covered? */
extern bool zkl_is_covered(const char *name, int64 token);

/* Release all covered holds, and return the number of their acquires. */
extern int	zkl_drop_covered(void);

#endif							/* ZKL_COVER_H */
