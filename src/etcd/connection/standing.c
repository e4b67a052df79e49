/*-------------------------------------------------------------------------
 *
 * standing.c
 *	  What is known of each address of the chosen cluster ID.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/connection/standing.h"

#include <string.h>

/* Returns what was last recorded of the address, or UNKNOWN. */
Standing
etcd_standing_of(const Choice *choice, const char *address)
{
	uint32_t	hash = zkl_host_hash(address);

	for (int i = 0; i < choice->n; i++)
		if (choice->addresses[i].hash == hash)
			return choice->addresses[i].standing;
	return UNKNOWN;
}

/* Record an address. A full record forgets the address that was seen longest ago. */
void
etcd_standing_set(Choice *choice, const char *address, Standing standing)
{
	uint32_t	hash = zkl_host_hash(address);
	int			i = 0;

	while (i < choice->n && i < CHOICE_ADDRESSES - 1 && choice->addresses[i].hash != hash)
		i++;
	memmove(&choice->addresses[1], &choice->addresses[0], i * sizeof(choice->addresses[0]));
	choice->addresses[0].hash = hash;
	choice->addresses[0].standing = standing;
	choice->n = Max(choice->n, i + 1);
}
