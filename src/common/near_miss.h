/*-------------------------------------------------------------------------
 *
 * near_miss.h
 *	  Recognize names of settings whose prefix was meant to be "zklock.".
 *
 * PostgreSQL accepts any name with a dot, and takes all bytes outside ASCII for letters. So a byte
 * order mark or a no-break space becomes part of the name. These functions ignore such bytes, and
 * letter case. The caller has checked that the name does not begin with "zklock.".
 *
 * Pure.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_NEAR_MISS_H
#define ZKL_NEAR_MISS_H

/* Does the prefix differ from "zklock" by at most one edit, or one swap of two letters? */
extern bool zkl_prefix_is_mistyped(const char *name);

/*
 * Returns "zklock.root" or "zklock.hosts" if the name ends like that one, and its prefix is
 * mistyped or contains "zklock". Otherwise returns NULL.
 */
extern const char *zkl_near_miss_of(const char *name);

#endif							/* ZKL_NEAR_MISS_H */
