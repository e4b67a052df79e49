/*-------------------------------------------------------------------------
 *
 * report.h
 *	  Messages and exit statuses of zklock-run.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RUN_REPORT_H
#define ZKL_RUN_REPORT_H

#include <stdlib.h>
#include <sysexits.h>

#define STATUS_USAGE			EX_USAGE
#define STATUS_UNAVAILABLE		EX_UNAVAILABLE
#define STATUS_LOST				EX_SOFTWARE
#define STATUS_SYSTEM			EX_OSERR
#define STATUS_TAKEN			EX_TEMPFAIL
#define STATUS_DENIED			EX_NOPERM
/* These three follow the shell. */
#define STATUS_CANNOT_EXECUTE	126
#define STATUS_NOT_FOUND		127
#define STATUS_SIGNAL_BASE		128

/* Suppresses report_progress(). */
extern bool report_quiet;

/*
 * From report_begin_queue() on, report() does not block. report_end_queue() waits until the queued
 * messages are written; exit() calls it. A forked process must call report_leave_queue().
 */
extern void report_begin_queue(void);
extern void report_end_queue(void);
extern void report_leave_queue(void);

/* Write one message to standard error. */
extern void report(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* The same for a message that is part of normal operation. */
#define report_progress(...) (report_quiet ? (void) 0 : report(__VA_ARGS__))

/* Write the message and exit with the status. */
#define report_fatal(status, ...) (report(__VA_ARGS__), exit(status))

/* Returns the result of an allocation, or exits if that is NULL. */
extern void *check_allocation(void *pointer) __attribute__((returns_nonnull));

#endif							/* ZKL_RUN_REPORT_H */
