/*-------------------------------------------------------------------------
 *
 * addresses.c
 *	  The list of addresses that ZooKeeper's client library gets. See addresses.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "zookeeper/relay/addresses.h"

#include <netdb.h>
#include <stdio.h>
#include <string.h>

#include "common/resolve.h"

/* The entries of a list that the library keeps, or those that it may drop. */
typedef struct Group
{
	int			count;
	char		last[ZKL_ADDRESS_SIZE + 1]; /* with a leading comma */
} Group;

bool
zkl_library_keeps(const char *address)
{
	struct addrinfo hints = {.ai_flags = AI_ADDRCONFIG | AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};
	struct addrinfo *list;
	int			rc = getaddrinfo(address, NULL, &hints, &list);

	if (rc == 0)
		freeaddrinfo(list);
	return rc == 0 || rc == EAI_BADFLAGS;
}

char *
zkl_library_hosts(const char *addresses, const char *chroot)
{
	Group		kept = {0};
	Group		doubtful = {0};
	const char *entry = addresses;
	bool		repeat_kept;
	bool		repeat_doubtful;
	char	   *hosts;

	do
	{
		int			len = (int) strcspn(entry, ",");
		const char *colon = memrchr(entry, ':', len);
		char		address[ZKL_ADDRESS_SIZE];
		Group	   *group;

		snprintf(address, sizeof(address), "%.*s", colon != NULL ? (int) (colon - entry) : len, entry);
		group = zkl_library_keeps(address) ? &kept : &doubtful;
		group->count++;
		snprintf(group->last, sizeof(group->last), ",%.*s", len, entry);
		entry += len;
	} while (*entry++ == ',');

	repeat_kept = kept.count > 0 && kept.count % 2 == 0;
	repeat_doubtful = (kept.count + repeat_kept + doubtful.count) % 2 == 0;
	if (asprintf(&hosts, "%s%s%s%s", addresses, repeat_kept ? kept.last : "", repeat_doubtful ? doubtful.last : "",
				 chroot) < 0)
		return NULL;
	return hosts;
}
