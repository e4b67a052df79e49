/*-------------------------------------------------------------------------
 *
 * test_etcd_queries.c
 *	  Queries about queues on etcd, and the removal of a contender.
 *
 * The cases run all of src/etcd against a simulated etcd; see etcd_rig.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "check.h"
#include "etcd_rig.h"

#define QUEUE_READS "Txn list /z/a//"
#define READER		"{\"server\":\"other\",\"mode\":\"read\"}"
#define WRITER		"{\"server\":\"other\",\"mode\":\"write\"}"

static ZklQuestion question;

static void
prepare(ZklQuestionKind kind, const char *name)
{
	memset(&question, 0, sizeof(question));
	question.kind = kind;
	snprintf(question.name, sizeof(question.name), "%s", name);
}

/* Returns whether the prepared query gets this result within the two seconds that a backend waits. */
static bool
results_in(ZklAnswerResult result)
{
	rig_ask(&question);
	return RUN_UNTIL(rig.answer != NULL, SECONDS(2)) && rig.answer->result == result;
}

/* ------------------------------------------------------------------------
 * Queues
 * ------------------------------------------------------------------------
 */

static void
test_key_named_like_a_server(void)
{
	RigLock    *lock;
	char		key[64];

	rig_start(ONE_MEMBER);
	store_put("/z/.zklock/x", "", 0);
	store_put("/z/a//00000000000000ff-0", "other data", 0);
	snprintf(key, sizeof(key), "/z/a//%016" PRIx64 "-99", rig_health().session);
	store_put(key, "other data", 0);
	lock = rig_queue("a", ZKL_MODE_EXCLUSIVE);
	prepare(ZKL_QUESTION_QUEUE, "a");
	if (CHECK(results_in(ZKL_ANSWER_OK) && rig.answer->nrows == 3, "keys with other data are listed"))
	{
		CHECK(rig.answer->rows[0].foreign, "one whose session has no member key is another client's");
		CHECK(!rig.answer->rows[1].foreign, "one whose session has a member key can be a server's");
	}
	CHECK(lock->state == RIG_WAITING, "they keep a request waiting");
	CHECK_CLEAN_END();
}

static void
test_garbled_queue(void)
{
	rig_start(ONE_MEMBER);
	wire_fault(WIRE_GARBLE, QUEUE_READS, 1);
	prepare(ZKL_QUESTION_QUEUE, "a");
	CHECK(results_in(ZKL_ANSWER_REFUSED) && strstr(rig.answer->text, "invalid response") != NULL,
		  "a garbled reply is an error, and not an empty queue");
	CHECK_CLEAN_END();
}

/* The member key comes before the keys of the locks. */
static void
shorten_first_lock(EtcdTxnResponse *response)
{
	response->responses[0]->response_range->kvs[1]->key.len = 1;
}

static void
test_listed_key_outside_root(void)
{
	rig_start(ONE_MEMBER);
	store_put("/z/a//other", "", 0);
	store_put("/z/b//other", "", 0);
	wire_edit("Txn (list|keys) /z/", shorten_first_lock);
	prepare(ZKL_QUESTION_LIST_LOCKS, "");
	CHECK(results_in(ZKL_ANSWER_OK) && rig.answer->nitems == 1 && strcmp(rig.answer->items[0].name, "b") == 0,
		  "a listing leaves out a key that is shorter than the root");
	CHECK_CLEAN_END();
}

/* The search for deadlocks must learn of all readers that a writer waits for. */
static void
check_blockers(int nreaders, bool values_are_long)
{
	RigLock    *writer;
	char		key[32];
	int			found = 0;
	int			pages = 0;

	rig_start(ONE_MEMBER);
	for (int i = 0; i < nreaders; i++)
	{
		snprintf(key, sizeof(key), "/z/a//%d", i);
		store_put(key, READER, 0);
	}
	writer = rig_queue("a", ZKL_MODE_WRITE);
	if (values_are_long)
		wire_fail(QUEUE_READS, 1, TOO_LONG);
	prepare(ZKL_QUESTION_BLOCKERS, "a");
	snprintf(question.contender, sizeof(question.contender), "%s", writer->saved.contender);
	while (pages++ < 3 && results_in(ZKL_ANSWER_OK))
	{
		/* The first row is the writer's own. */
		found += rig.answer->nrows - 1;
		if (rig.answer->contenders == rig.answer->nrows)
			break;
		question.after = rig.answer->rows[rig.answer->nrows - 1].place;
	}
	CHECK(found == nreaders && pages == 2, "a writer's %d blockers come in two pages", nreaders);
	CHECK_CLEAN_END();
}

/* ------------------------------------------------------------------------
 * Holders
 * ------------------------------------------------------------------------
 */

static void
prepare_holders(void)
{
	static const char names[] = "a\0b\0c\0d\0e\0f";

	prepare(ZKL_QUESTION_HOLDERS, "");
	memcpy(question.note.data, names, sizeof(names));
	question.note.len = sizeof(names);
}

static void
test_holders(void)
{
	RigLock    *lock;

	rig_start(ONE_MEMBER);
	lock = rig_hold("a", ZKL_MODE_EXCLUSIVE);
	prepare_holders();
	wire_fault(WIRE_LOSE_REPLY, QUEUE_READS, 1);
	CHECK(results_in(ZKL_ANSWER_OK) && rig.answer->nrows == 6 && rig.answer->rows[0].token == lock->token,
		  "a query for several holders is repeated after a lost reply");
	wire_refuse(QUEUE_READS, 1, PERMISSION_DENIED);
	CHECK(results_in(ZKL_ANSWER_DENIED) && rig.answer->nrows == 0,
		  "a denied one fails, and does not report free locks");
	store.max_txn_ops = 4;
	CHECK(results_in(ZKL_ANSWER_OK) && rig.answer->nrows == 3 && rig.answer->rows[0].token == lock->token,
		  "--max-txn-ops=4: the answer has the first names");
	CHECK_CLEAN_END();
}

/* A waiter asks for the holder to log its wait. The query stays open for as long as it waits. */
static void
test_holder_behind_long_values(void)
{
	char		key[32];

	rig_start(ONE_MEMBER);
	for (int i = 0; i < 100; i++)
	{
		snprintf(key, sizeof(key), "/z/a//%d", i);
		store_put(key, WRITER, 0);
	}
	(void) rig_queue("a", ZKL_MODE_EXCLUSIVE);
	wire.keys_that_fit = 40;
	prepare(ZKL_QUESTION_HOLDER, "a");
	CHECK(results_in(ZKL_ANSWER_OK) && rig.answer->nrows == 1 && rig.answer->contenders == 101,
		  "the holder is found although the queue's values exceed one response");
	CHECK(wire_count(QUEUE_READS "$") <= 2, "the query is not repeated in a loop");
	wire.keys_that_fit = INT_MAX;
	CHECK_CLEAN_END();
}

/* ------------------------------------------------------------------------
 * Removal
 * ------------------------------------------------------------------------
 */

/* The worker first reads the contender, and then deletes it. The fault meets the read. */
static void
check_removal(WireFault fault, const char *what)
{
	rig_start(ONE_MEMBER);
	store_put("/z/a//holder", "", 0);
	prepare(ZKL_QUESTION_REMOVE, "a");
	question.token = store.revision;
	store_put("/z/a//waiter", "", 0);
	wire_fault(fault, QUEUE_READS, 1);
	CHECK(results_in(ZKL_ANSWER_OK) && rig_health().connects == 2,
		  "%s: the removal succeeds on a new connection", what);
	CHECK(store_get("/z/a//holder") == NULL && store_get("/z/a//waiter") != NULL, "it deletes only the holder");
	CHECK_CLEAN_END();
}

int
main(void)
{
	test_key_named_like_a_server();
	test_garbled_queue();
	test_listed_key_outside_root();
	check_blockers(130, false);
	check_blockers(40, true);

	test_holders();
	test_holder_behind_long_values();

	check_removal(WIRE_LOSE_REPLY, "a lost reply");
	check_removal(WIRE_THEN_GOAWAY, "a GOAWAY before the deletion");
	return check_done();
}
