/*-------------------------------------------------------------------------
 *
 * build.c
 *	  Requests for etcd, put together in an arena; and answers, unpacked into it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "etcd/grpc/build.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHUNK_SIZE	((size_t) 64 * 1024)

/* Ours are a transaction's parts, a transaction in one, and its parts. */
#define NESTED_MAX	3

struct EtcdChunk
{
	EtcdChunk  *next;
	size_t		size;
	size_t		used;
	max_align_t bytes[];
};

/* ------------------------------------------------------------------------
 * The arena
 * ------------------------------------------------------------------------
 */

static void *
take(void *arena, size_t size)
{
	return etcd_arena_alloc(arena, size);
}

static void
give_nothing_back(void *arena, void *piece)
{
	(void) arena;
	(void) piece;
}

void
etcd_arena_init(EtcdArena *arena, void (*fail) (const char *message))
{
	memset(arena, 0, sizeof(*arena));
	arena->allocator.alloc = take;
	arena->allocator.free = give_nothing_back;
	arena->allocator.allocator_data = arena;
	arena->fail = fail;
}

/* Zeroed. */
void *
etcd_arena_alloc(EtcdArena *arena, size_t size)
{
	EtcdChunk  *chunk = arena->chunks;
	void	   *piece;

	size = (size + sizeof(max_align_t) - 1) / sizeof(max_align_t) * sizeof(max_align_t);
	if (chunk == NULL || chunk->size - chunk->used < size)
	{
		size_t		room = size > CHUNK_SIZE ? size : CHUNK_SIZE;

		chunk = malloc(sizeof(EtcdChunk) + room);
		if (chunk == NULL)
		{
			arena->fail("out of memory");
			abort();
		}
		chunk->next = arena->chunks;
		chunk->size = room;
		chunk->used = 0;
		arena->chunks = chunk;
	}
	piece = (char *) chunk->bytes + chunk->used;
	chunk->used += size;
	return memset(piece, 0, size);
}

/* One chunk is kept, if it is of the usual size. */
void
etcd_arena_reset(EtcdArena *arena)
{
	while (arena->chunks != NULL &&
		   (arena->chunks->next != NULL || arena->chunks->size > CHUNK_SIZE))
	{
		EtcdChunk  *chunk = arena->chunks;

		arena->chunks = chunk->next;
		free(chunk);
	}
	if (arena->chunks != NULL)
		arena->chunks->used = 0;
}

/* ------------------------------------------------------------------------
 * Requests
 * ------------------------------------------------------------------------
 */

ProtobufCBinaryData
etcd_bytes(EtcdArena *arena, const char *text)
{
	ProtobufCBinaryData bytes = {.len = strlen(text)};

	bytes.data = etcd_arena_alloc(arena, bytes.len + 1);
	memcpy(bytes.data, text, bytes.len);
	return bytes;
}

/* Our prefixes end in a slash, never in the highest byte. */
ProtobufCBinaryData
etcd_bytes_behind(EtcdArena *arena, const char *prefix)
{
	ProtobufCBinaryData bytes = etcd_bytes(arena, prefix);

	assert(bytes.len > 0 && bytes.data[bytes.len - 1] < 0xff);
	bytes.data[bytes.len - 1]++;
	return bytes;
}

EtcdTxn *
etcd_txn_new(EtcdArena *arena)
{
	EtcdTxn    *txn = etcd_arena_alloc(arena, sizeof(*txn));

	zklock__etcd__txn_request__init(txn);
	return txn;
}

void
etcd_compare(EtcdArena *arena, EtcdTxn *txn, EtcdTarget target, const char *key, int64_t revision)
{
	Zklock__Etcd__Compare *compare = etcd_arena_alloc(arena, sizeof(*compare));

	zklock__etcd__compare__init(compare);
	compare->result = ZKLOCK__ETCD__COMPARE__COMPARE_RESULT__EQUAL;
	compare->key = etcd_bytes(arena, key);
	if (target == ETCD_CREATED)
	{
		compare->target = ZKLOCK__ETCD__COMPARE__COMPARE_TARGET__CREATE;
		compare->target_union_case = ZKLOCK__ETCD__COMPARE__TARGET_UNION_CREATE_REVISION;
		compare->create_revision = revision;
	}
	else
	{
		compare->target = ZKLOCK__ETCD__COMPARE__COMPARE_TARGET__MOD;
		compare->target_union_case = ZKLOCK__ETCD__COMPARE__TARGET_UNION_MOD_REVISION;
		compare->mod_revision = revision;
	}
	if (txn->compare == NULL)
		txn->compare = etcd_arena_alloc(arena, ETCD_COMPARES_MAX * sizeof(*txn->compare));
	assert(txn->n_compare < ETCD_COMPARES_MAX);
	txn->compare[txn->n_compare++] = compare;
}

/* Require that the key exists and has this value. */
void
etcd_compare_value(EtcdArena *arena, EtcdTxn *txn, const char *key, const uint8_t *value, size_t len)
{
	Zklock__Etcd__Compare *compare;

	etcd_compare(arena, txn, ETCD_MODIFIED, key, 0);
	compare = txn->compare[txn->n_compare - 1];
	compare->target = ZKLOCK__ETCD__COMPARE__COMPARE_TARGET__VALUE;
	compare->target_union_case = ZKLOCK__ETCD__COMPARE__TARGET_UNION_VALUE;
	compare->value.len = len;
	compare->value.data = memcpy(etcd_arena_alloc(arena, len + 1), value, len);
}

/* One more operation. */
static Zklock__Etcd__RequestOp *
add_op(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch)
{
	Zklock__Etcd__RequestOp *op = etcd_arena_alloc(arena, sizeof(*op));
	Zklock__Etcd__RequestOp ***ops = branch == ETCD_THEN ? &txn->success : &txn->failure;
	size_t	   *n = branch == ETCD_THEN ? &txn->n_success : &txn->n_failure;

	zklock__etcd__request_op__init(op);
	if (*ops == NULL)
		*ops = etcd_arena_alloc(arena, ETCD_OPS_MAX * sizeof(**ops));
	assert(*n < ETCD_OPS_MAX);
	(*ops)[(*n)++] = op;
	return op;
}

EtcdTxn *
etcd_nested(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch)
{
	Zklock__Etcd__RequestOp *op = add_op(arena, txn, branch);

	op->request_case = ZKLOCK__ETCD__REQUEST_OP__REQUEST_REQUEST_TXN;
	op->request_txn = etcd_txn_new(arena);
	return op->request_txn;
}

EtcdPut *
etcd_put(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch, const char *key)
{
	Zklock__Etcd__RequestOp *op = add_op(arena, txn, branch);

	op->request_case = ZKLOCK__ETCD__REQUEST_OP__REQUEST_REQUEST_PUT;
	op->request_put = etcd_arena_alloc(arena, sizeof(EtcdPut));
	zklock__etcd__put_request__init(op->request_put);
	op->request_put->key = etcd_bytes(arena, key);
	return op->request_put;
}

void
etcd_delete(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch, ProtobufCBinaryData key)
{
	Zklock__Etcd__RequestOp *op = add_op(arena, txn, branch);

	op->request_case = ZKLOCK__ETCD__REQUEST_OP__REQUEST_REQUEST_DELETE_RANGE;
	op->request_delete_range = etcd_arena_alloc(arena, sizeof(*op->request_delete_range));
	zklock__etcd__delete_range_request__init(op->request_delete_range);
	op->request_delete_range->key = key;
}

EtcdRange *
etcd_get(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch, const char *key)
{
	Zklock__Etcd__RequestOp *op = add_op(arena, txn, branch);

	op->request_case = ZKLOCK__ETCD__REQUEST_OP__REQUEST_REQUEST_RANGE;
	op->request_range = etcd_arena_alloc(arena, sizeof(EtcdRange));
	zklock__etcd__range_request__init(op->request_range);
	op->request_range->key = etcd_bytes(arena, key);
	return op->request_range;
}

EtcdRange *
etcd_get_all(EtcdArena *arena, EtcdTxn *txn, EtcdBranch branch, const char *prefix)
{
	EtcdRange  *range = etcd_get(arena, txn, branch, prefix);

	range->range_end = etcd_bytes_behind(arena, prefix);
	return range;
}

EtcdRange *
etcd_get_own_keys(EtcdArena *arena, EtcdTxn *txn, const char *root, const char *first, const char *end)
{
	size_t		size = strlen(root) + sizeof("/.zklock") + strlen(first) + strlen(end);
	char	   *key = etcd_arena_alloc(arena, size);
	EtcdRange  *range;

	snprintf(key, size, "%s/.zklock%s", root, first);
	range = etcd_get(arena, txn, ETCD_THEN, key);
	snprintf(key, size, "%s/.zklock%s", root, end);
	range->range_end = etcd_bytes(arena, key);
	range->keys_only = true;
	return range;
}

/* ------------------------------------------------------------------------
 * Answers
 * ------------------------------------------------------------------------
 */

/* A number of protobuf's; false when the bytes end before it does. */
static bool
take_number(const uint8_t **at, const uint8_t *end, uint64_t *number)
{
	*number = 0;
	for (int shift = 0; shift < 64 && *at < end; shift += 7)
	{
		uint8_t		byte = *(*at)++;

		*number |= (uint64_t) (byte & 0x7f) << shift;
		if (byte < 0x80)
			return true;
	}
	return false;
}

/*
 * Are transactions nested in this answer no deeper than so many levels? protobuf-c calls
 * itself for each, and would use up the stack for whoever sends enough of them. "is_txn":
 * the bytes are a TxnResponse, whose parts are in field 3; else a ResponseOp, whose
 * transaction is in field 4. Nothing else nests without end.
 */
static bool
is_shallow(const uint8_t *at, size_t len, bool is_txn, int levels)
{
	const uint8_t *end = at + len;
	uint64_t	key;
	uint64_t	n;

	while (at < end)
	{
		if (!take_number(&at, end, &key))
			return false;
		switch (key & 7)
		{
			case 0:
				if (!take_number(&at, end, &n))
					return false;
				continue;
			case 1:
				n = 8;
				break;
			case 2:
				if (!take_number(&at, end, &n))
					return false;
				break;
			case 5:
				n = 4;
				break;
			default:
				return false;
		}
		if (n > (uint64_t) (end - at))
			return false;
		if ((key & 7) == 2 && key >> 3 == (is_txn ? 3 : 4) &&
			(levels == 0 || !is_shallow(at, (size_t) n, !is_txn, levels - 1)))
			return false;
		at += n;
	}
	return true;
}

EtcdTxnResponse *
etcd_txn_unpack(EtcdArena *arena, const uint8_t *bytes, size_t len)
{
	EtcdTxnResponse *txn;

	if (!is_shallow(bytes, len, true, NESTED_MAX))
		return NULL;
	txn = zklock__etcd__txn_response__unpack(&arena->allocator, len, bytes);
	return txn != NULL && txn->header != NULL ? txn : NULL;
}

const EtcdTxnResponse *
etcd_part_txn(const EtcdTxnResponse *txn, size_t i)
{
	return i < txn->n_responses &&
		txn->responses[i]->response_case == ZKLOCK__ETCD__RESPONSE_OP__RESPONSE_RESPONSE_TXN ?
		txn->responses[i]->response_txn : NULL;
}

const EtcdRangeResponse *
etcd_part_range(const EtcdTxnResponse *txn, size_t i)
{
	return i < txn->n_responses &&
		txn->responses[i]->response_case == ZKLOCK__ETCD__RESPONSE_OP__RESPONSE_RESPONSE_RANGE ?
		txn->responses[i]->response_range : NULL;
}

const EtcdKv *
etcd_only_kv(const EtcdRangeResponse *range)
{
	return range != NULL && range->n_kvs == 1 ? range->kvs[0] : NULL;
}
