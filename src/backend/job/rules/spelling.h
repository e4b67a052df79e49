/*-------------------------------------------------------------------------
 *
 * spelling.h
 *	  Read a schedule as other schedulers spell it.
 *
 * Version 1.2 takes a record for damaged unless its schedule has the grammar of cron.c. So other
 * spellings are translated before they are stored. This file is pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_SPELLING_H
#define ZKL_SPELLING_H

#include "backend/job/rules/cron.h"

/*
 * Parses any string, and sets "stored" to the same schedule in the grammar of cron.c. Returns false,
 * and sets *fault, if it is not a schedule, or if its meaning differs between schedulers.
 */
extern bool zkl_spelling_parse(const char *text, char stored[ZKL_SCHEDULE_MAX + 1], ZklPattern *pattern,
							   ZklPatternFault *fault);

#endif							/* ZKL_SPELLING_H */
