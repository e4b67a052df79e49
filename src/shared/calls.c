/*-------------------------------------------------------------------------
 *
 * calls.c
 *	  The latest call of each job on this server.
 *
 * The table is a hash table with linear probing. No entry is removed, so a search ends at the first unused one.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "utils/timestamp.h"

#include "common/clock.h"
#include "common/compat.h"
#include "shared/shmem.h"

#define MAX_PROBES		256
#define WARNING_PERIOD	ZKL_MS(60000)

void
zkl_calls_init(ZklCallEntry *table)
{
	for (int i = 0; i < ZKL_CALLS; i++)
	{
		pg_atomic_init_u64(&table[i].key, 0);
		pg_atomic_init_u64(&table[i].called_at, 0);
		pg_atomic_init_u64(&table[i].token, 0);
		pg_atomic_init_u64(&table[i].warned_at, 0);
		pg_atomic_init_u32(&table[i].has_fault, false);
		pg_atomic_init_u32(&table[i].error, 0);
	}
}

/* Returns the job's entry. Without one, it returns NULL, or with "adds" takes an entry. */
static ZklCallEntry *
find_entry(const char *job, bool adds)
{
	uint64		key = Max(hash_bytes_extended((const unsigned char *) job, (int) strlen(job), 0), 1);
	ZklCallEntry *oldest = &zkl_shared->calls[key % ZKL_CALLS];

	for (int i = 0; i < MAX_PROBES; i++)
	{
		ZklCallEntry *entry = &zkl_shared->calls[(key + i) % ZKL_CALLS];
		uint64		found = pg_atomic_read_u64(&entry->key);

		if (found == 0 && !adds)
			return NULL;
		if ((found == 0 && pg_atomic_compare_exchange_u64(&entry->key, &found, key)) || found == key)
			return entry;
		if (pg_atomic_read_u64(&entry->called_at) < pg_atomic_read_u64(&oldest->called_at))
			oldest = entry;
	}
	if (!adds)
		return NULL;
	pg_atomic_write_u64(&oldest->key, key);
	pg_atomic_write_u64(&oldest->warned_at, 0);
	pg_atomic_write_u32(&oldest->has_fault, false);
	pg_atomic_write_u32(&oldest->error, 0);
	return oldest;
}

void
zkl_calls_note(const char *job, int64 token)
{
	ZklCallEntry *entry = find_entry(job, true);

	pg_atomic_write_u64(&entry->called_at, (uint64) GetCurrentTimestamp());
	if (token == 0)
		return;
	pg_atomic_write_u64(&entry->token, (uint64) token);
	pg_atomic_write_u32(&entry->has_fault, false);
	pg_atomic_write_u32(&entry->error, 0);
}

TimestampTz
zkl_calls_latest(const char *job, int64 running_token)
{
	ZklCallEntry *entry = find_entry(job, false);
	TimestampTz called_at = entry != NULL ? (TimestampTz) pg_atomic_read_u64(&entry->called_at) : 0;

	if (called_at == 0)
		return DT_NOBEGIN;
	return running_token != 0 && pg_atomic_read_u64(&entry->token) == (uint64) running_token ?
		GetCurrentTimestamp() : called_at;
}

bool
zkl_calls_note_fault(const char *job, bool has_fault)
{
	ZklCallEntry *entry = find_entry(job, true);
	uint64		warned_at = pg_atomic_read_u64(&entry->warned_at);
	ZklTime		now = zkl_now();

	pg_atomic_write_u32(&entry->has_fault, has_fault);
	return has_fault && (warned_at == 0 || now - (ZklTime) warned_at >= WARNING_PERIOD) &&
		pg_atomic_compare_exchange_u64(&entry->warned_at, &warned_at, (uint64) now);
}

bool
zkl_calls_has_fault(const char *job)
{
	ZklCallEntry *entry = find_entry(job, false);

	return entry != NULL && pg_atomic_read_u32(&entry->has_fault);
}

void
zkl_calls_note_error(const char *job, int sqlerrcode)
{
	pg_atomic_write_u32(&find_entry(job, true)->error, (uint32) sqlerrcode);
}

int
zkl_calls_error(const char *job)
{
	ZklCallEntry *entry = find_entry(job, false);

	if (entry == NULL)
		return 0;
	return (int) pg_atomic_read_u32(&entry->error);
}
