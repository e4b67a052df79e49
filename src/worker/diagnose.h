/*-------------------------------------------------------------------------
 *
 * diagnose.h
 *	  Name the mistake in the settings that keeps the worker from connecting.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_DIAGNOSE_H
#define ZKL_DIAGNOSE_H

#include "coordinator.h"

/* Call when the worker starts to connect, and after each reload. */
extern void zkl_diagnose_settings(ZklTime now);

/* Call in each turn of the main loop. Returns when it wants to be called again at the latest. */
extern ZklTime zkl_diagnose_advance(bool connected, ZklTime now);

/* Set or clear an entry of zk_session.trouble, as a ZKL_EVENT_TROUBLE says. */
extern void zkl_diagnose_trouble(const ZklEvent *event, ZklTime now);

#endif							/* ZKL_DIAGNOSE_H */
