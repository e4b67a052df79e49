/*-------------------------------------------------------------------------
 *
 * check.h
 *	  How choice.c drives the check of the member in use. check.c has the rule.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_CHECK_H
#define ZKL_ETCD_CHECK_H

#include "etcd/connection/connection.h"

extern void etcd_check_begin(Connection *conn, ZklTime now);
extern void etcd_check_pass(Connection *conn);
extern void etcd_check_advance(Connection *conn, ZklTime now);
extern ZklTime etcd_check_next(const Connection *conn, ZklTime now);
extern void etcd_check_take_votes(Connection *conn);
extern void etcd_check_survey_ends(Connection *conn);

#endif							/* ZKL_ETCD_CHECK_H */
