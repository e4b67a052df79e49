/*-------------------------------------------------------------------------
 *
 * table_key.h
 *	  Choose the key by which a batch finds the rows of a table.
 *
 * These functions need a transaction with the neutral settings, and the table's columns. They move the
 * columns of the key to the front, or raise an error if no index can serve.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_TABLE_KEY_H
#define ZKL_BATCH_TABLE_KEY_H

#include "backend/batch/side.h"

/* For a purge, this also removes all other columns, and accepts a table without a key. */
extern void zkl_choose_source_key(ZklSide *side);

extern void zkl_choose_destination_key(ZklSide *side, const ZklTable *source);

#endif							/* ZKL_BATCH_TABLE_KEY_H */
