/*-------------------------------------------------------------------------
 *
 * messages.h
 *	  Build the parts that several messages share, and convert their encoding.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_MESSAGES_H
#define ZKL_MESSAGES_H

#include "shared/desk.h"

/* Text for a message, as zkl_show_text() returns it. Safe outside a transaction and at exit. */
extern char *zkl_text_for_message(const char *utf8);

/* What a message calls the lock of this name: lock "x", or semaphore "x". palloc'd. */
extern char *zkl_lock_label(const char *name);

/* Returns the quoted name of an existing relation, with its schema. Reads the catalog. */
extern char *zkl_qualified_name(Oid relation);

/* Copies valid UTF-8. Text that does not fit is cut and ends in a hash, so that it stays distinct. */
extern void zkl_copy_utf8(char *to, size_t size, const char *utf8);

/* The same for the name of a role, database or application, in any encoding; NULL is "". */
extern void zkl_copy_as_utf8(char *to, size_t size, const char *from);

/* The time of day in UTC, so that servers in different zones can be compared. */
extern void zkl_format_now(char *buf, size_t size);

/* Appends libpq's reason for a failed connection, in one line. Omits one that may have a password. */
extern char *zkl_with_reason(const char *message, const char *reason);

/* In an ereport(): the code and the message of ZK004. The field for a constraint's name gets the resource. */
extern int	zkl_err_no_token(const char *resource);

/* In an ereport(): what to do when the coordinator denies access. */
extern int	zkl_errhint_access(void);

/* Raises the error for an answer that is not OK. "request" completes the words "a request". */
extern void zkl_raise_rejected(const ZklDesk *answer, const char *request);

#endif							/* ZKL_MESSAGES_H */
