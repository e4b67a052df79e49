/*-------------------------------------------------------------------------
 *
 * foreign_keys.h
 *	  Read the foreign keys that concern a batch's table.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_FOREIGN_KEYS_H
#define ZKL_BATCH_FOREIGN_KEYS_H

#include "backend/batch/side.h"

/* Fills in side->table.referrers. Needs a transaction with the neutral settings. */
extern void zkl_describe_referrers(ZklSide *side);

#endif							/* ZKL_BATCH_FOREIGN_KEYS_H */
