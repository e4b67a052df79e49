/*-------------------------------------------------------------------------
 *
 * standing.h
 *	  What is known of each address of the chosen cluster ID.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_STANDING_H
#define ZKL_ETCD_STANDING_H

#include "etcd/connection/connection.h"

extern Standing etcd_standing_of(const Choice *choice, const char *address);
extern void etcd_standing_set(Choice *choice, const char *address, Standing standing);

#endif							/* ZKL_ETCD_STANDING_H */
