/*-------------------------------------------------------------------------
 *
 * build.h
 *	  Requests for etcd, put together in an arena; and answers, unpacked into it.
 *
 * A request is a tree of many small pieces, all of which are of no use any more when it is
 * packed. So they are taken from an arena, which is emptied as a whole:
 *
 *		txn = etcd_txn_new(arena);
 *		etcd_compare(arena, txn, ETCD_CREATED, key, 0);
 *		put = etcd_put(arena, txn, ETCD_THEN, key);
 *		put->lease = lease;
 *		... pack it, hand it over ...
 *		etcd_arena_reset(arena);
 *
 * What is unpacked lives in the arena likewise. Strings that are handed in are not copied
 * but for keys.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_BUILD_H
#define ZKL_ETCD_BUILD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "etcd/grpc/messages.pb-c.h"

typedef Zklock__Etcd__ResponseHeader EtcdHeader;
typedef Zklock__Etcd__KeyValue EtcdKv;
typedef Zklock__Etcd__TxnRequest EtcdTxn;
typedef Zklock__Etcd__TxnResponse EtcdTxnResponse;
typedef Zklock__Etcd__RangeRequest EtcdRange;
typedef Zklock__Etcd__RangeResponse EtcdRangeResponse;
typedef Zklock__Etcd__PutRequest EtcdPut;

typedef struct EtcdChunk EtcdChunk;

typedef struct EtcdArena
{
	EtcdChunk  *chunks;			/* the newest first */
	ProtobufCAllocator allocator;	/* takes from it, and gives nothing back */
	void		(*fail) (const char *message);	/* without memory; does not
												 * return */
} EtcdArena;

extern void etcd_arena_init(EtcdArena *arena, void (*fail) (const char *message));
extern void *etcd_arena_alloc(EtcdArena *arena, size_t size);
extern void etcd_arena_reset(EtcdArena *arena);

/* What is compared, and where an operation goes. */
typedef enum EtcdTarget
{
	ETCD_CREATED,				/* create_revision, 0 = the key is not there */
	ETCD_MODIFIED				/* mod_revision */
} EtcdTarget;

typedef enum EtcdBranch
{
	ETCD_THEN,
	ETCD_ELSE
} EtcdBranch;

/* So many compares and operations, at most, has one of our transactions. */
#define ETCD_COMPARES_MAX	3
#define ETCD_OPS_MAX		64

extern EtcdTxn *etcd_txn_new(EtcdArena *arena);
extern void etcd_compare(EtcdArena *arena, EtcdTxn *txn, EtcdTarget target, const char *key,
						 int64_t revision);
extern void etcd_compare_value(EtcdArena *arena, EtcdTxn *txn, const char *key, const uint8_t *value, size_t len);
extern EtcdTxn *etcd_nested(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch);
extern EtcdPut *etcd_put(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch, const char *key);
extern void etcd_delete(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch,
						ProtobufCBinaryData key);

/* One key; or all that begin with this. Linearizable. */
extern EtcdRange *etcd_get(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch, const char *key);
extern EtcdRange *etcd_get_all(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch,
							   const char *prefix);

/* Add a read of the keys, without their values, from <root>/.zklock<first> up to <root>/.zklock<end>. */
extern EtcdRange *etcd_get_own_keys(EtcdArena *arena, EtcdTxn *txn, const char *root, const char *first, const char *end);

/* A key as bytes; and what comes behind all keys that begin with it. */
extern ProtobufCBinaryData etcd_bytes(EtcdArena *arena, const char *text);
extern ProtobufCBinaryData etcd_bytes_behind(EtcdArena *arena, const char *prefix);

/*
 * Parts of an answer, by their numbers; NULL when there is no such part, or it is another:
 * then whatever answers is no etcd.
 */
extern EtcdTxnResponse *etcd_txn_unpack(EtcdArena *arena, const uint8_t *bytes, size_t len);
extern const EtcdTxnResponse *etcd_part_txn(const EtcdTxnResponse *txn, size_t i);
extern const EtcdRangeResponse *etcd_part_range(const EtcdTxnResponse *txn, size_t i);

/* The only key of an answer, or NULL. */
extern const EtcdKv *etcd_only_kv(const EtcdRangeResponse *range);

#endif							/* ZKL_ETCD_BUILD_H */
