/*-------------------------------------------------------------------------
 *
 * divergence.h
 *	  Members of the chosen cluster whose data differs. divergence.c has the rules.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_DIVERGENCE_H
#define ZKL_ETCD_DIVERGENCE_H

#include "etcd/connection/identity.h"

extern void etcd_divergence_decide(Connection *conn);
extern Standing etcd_divergence_standing(const Connection *conn, const Identity *identity);
extern bool etcd_divergence_agrees(const Connection *conn, const Identity *identity);
extern bool etcd_divergence_differs(const Connection *conn, const Identity *identity);
extern void etcd_divergence_report(Connection *conn);

#endif							/* ZKL_ETCD_DIVERGENCE_H */
