/*-------------------------------------------------------------------------
 *
 * addresses.h
 *	  The list of addresses that ZooKeeper's client library gets.
 *
 * The library advances by two entries after each failure, and pauses only at the end of its list.
 * With an even number of entries, it therefore skips every second one and may never pause. It also
 * drops each address of a family that the machine has only on its loopback device.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_RELAY_ADDRESSES_H
#define ZKL_RELAY_ADDRESSES_H

/* Does every build of the library keep this numeric address? This asks no name server. */
extern bool zkl_library_keeps(const char *address);

/*
 * Returns "address:port,..." followed by the chroot, malloc'ed, or NULL. Entries are repeated so that
 * the library has an odd number, whether it drops addresses or not.
 */
extern char *zkl_library_hosts(const char *addresses, const char *chroot);

#endif							/* ZKL_RELAY_ADDRESSES_H */
