/*-------------------------------------------------------------------------
 *
 * xlocale.h
 *	  Replaces the header that glibc removed in version 2.26.
 *
 * The headers of PostgreSQL 18 and later include <xlocale.h> if the server
 * was built with an older glibc, as conda-forge's is.  The compiler searches
 * this folder last, so it prefers a header of the system.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <locale.h>
