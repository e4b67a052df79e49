/*-------------------------------------------------------------------------
 *
 * family_indexes.h
 *	  Warn of foreign keys without an index, in the dry run of a move with children.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_BATCH_FAMILY_INDEXES_H
#define ZKL_BATCH_FAMILY_INDEXES_H

#include "backend/batch/state.h"

/*
 * Raises a WARNING for each index that a member lacks, in the source or the destination. The batch must be
 * described, and no transaction may be open.
 */
extern void zkl_family_check_indexes(const ZklBatch *batch);

#endif							/* ZKL_BATCH_FAMILY_INDEXES_H */
