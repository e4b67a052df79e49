/*-------------------------------------------------------------------------
 *
 * batch.c
 *	  Move, copy or purge the rows of a table in chunks.
 *
 * The batch lists the keys of the rows that meet the condition, once. A condition such as "the oldest
 * day" therefore keeps its meaning, and a steady writer cannot keep the batch running. For each chunk
 * of those keys, a move then takes three steps:
 *
 * 1. In the source: present the token, lock the rows, and delete those that still meet the condition.
 * 2. In the destination: present the token, insert the rows, read them again, compare, and commit.
 * 3. In the source: commit.
 *
 * Because the deletion comes first, the application cannot change a row after it was read, and a foreign
 * key or a trigger refuses before anything is copied. A failure between steps 2 and 3 leaves the chunk
 * in both tables, and the next attempt finds equal copies. A copy deletes nothing, and a purge has no
 * step 2.
 *
 * Each side checks the definition of its table after it has locked the table. If that has changed, the
 * chunk is rolled back, and the batch reads and checks the definitions again.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/pg_prng.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/portal.h"

#include "backend/batch/batch.h"
#include "backend/batch/plan.h"
#include "backend/batch/watchdog.h"
#include "backend/latch.h"
#include "common/clock.h"
#include "common/encoding.h"

#define PROGRESS_PERIOD		ZKL_MS(10000)

/* The most keys that are in memory, and therefore in one chunk. */
#define MAX_KEYS			10000

/* How often one chunk is tried if the definition of a table keeps changing. */
#define MAX_TRIES			5

#define DELETED_ROWS		"SELECT sum(pg_stat_get_xact_tuples_deleted(oid)) FROM pg_class WHERE relkind = 'r'"

typedef struct Batch
{
	const ZklBatchRequest *request;
	ZklLink		links[2];
	ZklSide		source;
	ZklSide		destination;	/* unused in a purge */
	int			encoding;		/* of all statements and results */
	ZklBatchPlan plan;
	bool		has_cursor;
	MemoryContext context;		/* lasts for the call */

	int64		done;			/* rows */
	int64		present;		/* that a copy has found in the destination */
	int64		locked;			/* that were left to other transactions */
	int64		changed;		/* that no longer met the condition */
	int64		vanished;		/* that were no longer found */
	int64		refused;		/* that were left because some differ */
	const char *difference;		/* describes the first one */
} Batch;

static const char *
encode(const Batch *batch, const char *text)
{
	return pg_server_to_any(text, (int) strlen(text), batch->encoding);
}

static int64
number_in(const ZklRows *rows)
{
	return pg_strtoint64(rows->values[0][0]);
}

/* ------------------------------------------------------------------------
 * Preparation
 * ------------------------------------------------------------------------
 */

static void
init_side(ZklSide *side, ZklLink *link, const char *role, const char *table, const char *server)
{
	const char *quote = strchr(table, '"') != NULL ? "" : "\"";

	link->server = server;
	side->link = link;
	side->label = psprintf("%s table %s%s%s %s", role, quote, table, quote, server != NULL ? psprintf("on server \"%s\"", server) : "in this database");
}

/* Both connections need one encoding. SQL_ASCII turns conversion off, so it is chosen only if both databases have it. */
static int
common_encoding(const Batch *batch, int source, int destination)
{
	if (!batch->request->copies || batch->request->source == NULL || batch->request->destination == NULL)
		return GetDatabaseEncoding();
	if (source == PG_SQL_ASCII || source == destination)
		return destination;
	return destination == PG_SQL_ASCII ? source : PG_UTF8;
}

/* An advisory lock belongs to one database of one server, whatever names lead there. */
static bool
share_database(const Batch *batch)
{
	char	   *key = psprintf("'" INT64_FORMAT "'::pg_catalog.int8", pg_prng_int64(&pg_global_prng_state));
	ZklRows    *is_free;

	if (batch->request->source == NULL && batch->request->destination == NULL)
		return true;
	zkl_side_begin(&batch->source);
	(void) zkl_side_query(&batch->source, 1, psprintf("SELECT pg_catalog.pg_advisory_xact_lock(%s)", key));
	zkl_side_begin(&batch->destination);
	is_free = zkl_side_query(&batch->destination, 1, psprintf("SELECT pg_catalog.pg_try_advisory_xact_lock(%s)", key));
	zkl_side_end(&batch->destination, true);
	zkl_side_end(&batch->source, true);
	return !zkl_is_true(is_free->values[0][0]);
}

static void
connect_sides(Batch *batch)
{
	int			source = zkl_side_open(&batch->source, "zk_batch_source");
	int			destination = batch->request->copies ? zkl_side_open(&batch->destination, "zk_batch_destination") : source;

	batch->encoding = common_encoding(batch, source, destination);
	zkl_side_set_encoding(&batch->source, batch->encoding);
	if (!batch->request->copies)
		return;
	zkl_side_set_encoding(&batch->destination, batch->encoding);

	/* Two connections to one database would wait for each other at the fence. */
	if (share_database(batch))
	{
		zkl_link_close(batch->destination.link);
		batch->destination.link = batch->source.link;
		if (batch->request->source != NULL || batch->request->destination != NULL)
			batch->destination.label = psprintf("%s (reached with the source's connection)", batch->destination.label);
	}
}

/* The version is read first, so that a change during the description shows later. */
static void
describe_side(const Batch *batch, ZklSide *side, const char *table, ZklSide *source)
{
	ZklRows    *version;

	zkl_side_begin(side);
	side->oid = zkl_side_query(side, 1, psprintf("SELECT %s::pg_catalog.regclass::pg_catalog.oid", quote_literal_cstr(encode(batch, table))))->values[0][0];
	zkl_side_set_neutral(side, true);
	version = zkl_table_add_version(side);
	zkl_table_describe(side, source);
	side->version = version->values[0][0];
	if (side->link->server != NULL && (side->uses & (ZKL_USE_DELETE | ZKL_USE_INSERT)) != 0)
		zkl_table_find_fence(side);
	zkl_side_end(side, true);
}

/* Reads and checks the definitions of the tables, and builds the statements. No transaction may be open. */
static void
make_plan(Batch *batch)
{
	const ZklBatchRequest *request = batch->request;
	MemoryContext caller = MemoryContextSwitchTo(batch->context);

	describe_side(batch, &batch->source, request->source_table, NULL);
	if (request->copies)
		describe_side(batch, &batch->destination, request->destination_table, &batch->source);
	batch->plan = zkl_plan_build(&batch->source, request->copies ? &batch->destination : NULL, encode(batch, request->condition));
	MemoryContextSwitchTo(caller);
}

static void
refuse_hazard(const Batch *batch, const char *verdict)
{
	const ZklHazard *hazard;

	if (verdict == NULL)
		return;
	hazard = list_nth(batch->plan.hazards, pg_strtoint32(verdict));
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("%s %s", batch->source.label, hazard->problem),
			 errhint("%s", hazard->hint)));
}

/* Checks all rows before any is changed. Then lists their keys, or counts them for a dry run. */
static void
list_rows(Batch *batch)
{
	const ZklSide *source = &batch->source;

	zkl_side_begin(source);
	if (batch->plan.check != NULL)
		refuse_hazard(batch, zkl_side_query(source, 1, batch->plan.check)->values[0][0]);
	if (batch->request->dry_run)
		batch->done = number_in(zkl_side_query(source, 1, batch->plan.count));
	else
	{
		(void) zkl_side_query(source, 0, batch->plan.list);
		batch->has_cursor = true;
	}
	zkl_side_end(source, !batch->request->dry_run);
}

/* ------------------------------------------------------------------------
 * Chunks
 * ------------------------------------------------------------------------
 */

static void
present_token(const Batch *batch, const ZklSide *side)
{
	zkl_side_present(side, batch->request->procedure, encode(batch, batch->request->resource), batch->request->token);
}

/* Reads a position from 1 to "count", and advances the text. It is checked, because it comes from another server. */
static int
read_position(char **text, int count)
{
	long		position = strtol(*text, text, 10);

	if (position < 1 || position > count)
		elog(ERROR, "invalid position in a chunk");
	return (int) position;
}

/* Removes the rows whose flag is not "kept". The flags are numbered from 1. */
static void
keep_rows(ZklRows *rows, const bool *flags, bool kept)
{
	int			count = 0;

	for (int row = 0; row < rows->nrows; row++)
		if (flags[row + 1] == kept)
			rows->values[count++] = rows->values[row];
	rows->nrows = count;
}

/*
 * Step 1, after the read. Deletes the rows that meet the condition, unless this is a copy, and keeps only
 * those in "rows". Returns false if the table was altered.
 */
static bool
take_rows(const Batch *batch, ZklRows *rows)
{
	const ZklSide *source = &batch->source;
	bool		counts = (source->uses & ZKL_USE_MOVE_FROM) != 0 && source->table.has_delete_triggers;
	bool	   *is_taken = palloc0(rows->nrows + 1);
	ZklRows    *before = counts ? zkl_link_add(source->link, 1, DELETED_ROWS) : NULL;
	ZklRows    *after;
	ZklRows    *taken;
	ZklRows    *version;

	zkl_plan_add_chunk(source, rows, ZKL_READ_VALUES, source->table.nkeys);
	zkl_side_set_neutral(source, false);
	taken = zkl_link_add(source->link, 2, batch->plan.take);
	zkl_side_set_neutral(source, true);
	after = counts ? zkl_link_add(source->link, 1, DELETED_ROWS) : NULL;
	version = zkl_table_add_version(source);
	zkl_side_run(source);
	if (!zkl_table_has_version(source, version))
		return false;
	refuse_hazard(batch, taken->values[0][0]);

	for (char *list = taken->values[0][1]; list != NULL && *list != '\0';)
		is_taken[read_position(&list, rows->nrows)] = true;
	keep_rows(rows, is_taken, true);
	if (counts && number_in(after) - number_in(before) != rows->nrows)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%s has a trigger that deletes other rows, which the move would not copy", source->label),
				 errhint("Move those rows first.")));
	return true;
}

/* "found" is a row of the comparison's result. */
static void
note_difference(Batch *batch, const ZklRows *rows, char **found)
{
	const ZklTable *table = &batch->source.table;
	char	   *position = found[0];
	char	  **values = rows->values[read_position(&position, rows->nrows) - 1] + ZKL_READ_VALUES;
	MemoryContext caller = MemoryContextSwitchTo(batch->context);
	StringInfo	key = makeStringInfo();

	for (int i = 0; i < table->nkeys; i++)
		appendStringInfo(key, "%s%s = %s", i > 0 ? ", " : "", ((ZklColumn *) list_nth(table->columns, i))->name, values[i]);
	batch->difference = found[1] == NULL ? psprintf("does not keep the row with %s", key->data) :
		psprintf("has another value in the column %s for the row with %s", ((ZklColumn *) list_nth(table->columns, pg_strtoint32(found[1])))->name, key->data);
	MemoryContextSwitchTo(caller);
}

/*
 * Step 2, without its commit. With "begins", it needs a transaction of its own. Removes the rows whose
 * copies differ from "rows". Returns the number of written rows, or -1 if the table was altered.
 */
static int64
put_rows(Batch *batch, ZklRows *rows, bool begins)
{
	const ZklSide *destination = &batch->destination;
	bool	   *differs = palloc0(rows->nrows + 1);
	ZklRows    *written;
	ZklRows    *different;
	ZklRows    *version;

	if (begins)
		zkl_side_begin(destination);
	else
		zkl_side_set_neutral(destination, false);
	zkl_plan_add_chunk(destination, rows, ZKL_READ_VALUES, list_length(batch->source.table.columns));

	/* The log of an error has all statements of its round trip. */
	if (destination->link->server != NULL)
		zkl_side_run(destination);
	if (begins)
		present_token(batch, destination);
	written = zkl_link_add(destination->link, 1, batch->plan.insert);
	zkl_side_set_neutral(destination, true);
	different = zkl_link_add(destination->link, 2, batch->plan.compare);
	version = zkl_table_add_version(destination);
	zkl_side_run(destination);
	if (!zkl_table_has_version(destination, version))
		return -1;

	if (different->nrows > 0 && batch->difference == NULL)
		note_difference(batch, rows, different->values[0]);
	for (int row = 0; row < different->nrows; row++)
		differs[read_position(&different->values[row][0], rows->nrows)] = true;
	keep_rows(rows, differs, false);
	return number_in(written);
}

/* Steps 2 and 3 of a move. One different row rolls the whole chunk back, because all its rows are deleted. */
static bool
move_rows(Batch *batch, ZklRows *rows)
{
	bool		is_separate = batch->destination.link != batch->source.link;
	int			count = rows->nrows;
	bool		is_altered = put_rows(batch, rows, is_separate) < 0;
	bool		is_equal = !is_altered && rows->nrows == count;

	if (is_separate)
		zkl_side_end(&batch->destination, is_equal);
	zkl_side_end(&batch->source, is_equal);
	if (is_equal)
		batch->done += count;
	else if (!is_altered)
		batch->refused += count;
	return !is_altered;
}

/* Step 2 of a copy. A different copy can be one that this transaction wrote, so the others are written again. */
static bool
copy_rows(Batch *batch, ZklRows *rows)
{
	int			taken = rows->nrows;
	int64		written = 0;

	zkl_side_end(&batch->source, true);
	for (int count = 0; rows->nrows > 0 && rows->nrows != count;)
	{
		count = rows->nrows;
		written = put_rows(batch, rows, true);
		zkl_side_end(&batch->destination, written >= 0 && rows->nrows == count);
		if (written < 0)
			return false;
	}
	written = Min(written, rows->nrows);
	batch->done += written;
	batch->present += rows->nrows - written;
	batch->refused += taken - rows->nrows;
	return true;
}

/* Processes a chunk of the first keys. Returns their number, or 0 if a table was altered. */
static int
run_chunk(Batch *batch, ZklRows keys)
{
	const ZklBatchRequest *request = batch->request;
	const ZklSide *source = &batch->source;
	ZklRows    *rows;
	int64		locked = 0;
	int			found;
	int			taken;

	keys.nrows = Min(keys.nrows, request->chunk_rows);
	zkl_side_begin(source);
	if (request->deletes)
		present_token(batch, source);
	zkl_side_set_neutral(source, true);
	zkl_plan_add_chunk(source, &keys, 0, keys.ncolumns);
	rows = zkl_side_query(source, ZKL_READ_VALUES + list_length(source->table.columns), batch->plan.read);
	if (rows->nrows > 0 && zkl_is_true(rows->values[rows->nrows - 1][ZKL_READ_FULL]))
		keys.nrows = read_position(&rows->values[rows->nrows - 1][ZKL_READ_POSITION], keys.nrows);
	found = rows->nrows;
	if (!take_rows(batch, rows))
	{
		zkl_side_end(source, false);
		return 0;
	}
	taken = rows->nrows;

	/*
	 * Waiting for a locked row could make the application the victim of a
	 * deadlock.
	 */
	if (request->deletes && found < keys.nrows)
	{
		zkl_plan_add_chunk(source, &keys, 0, keys.ncolumns);
		zkl_side_set_neutral(source, false);
		locked = number_in(zkl_side_query(source, 1, batch->plan.remaining));
	}
	if (!request->copies || rows->nrows == 0)
	{
		zkl_side_end(source, true);
		batch->done += rows->nrows;
	}
	else if (!(request->deletes ? move_rows(batch, rows) : copy_rows(batch, rows)))
		return 0;
	batch->locked += locked;
	batch->changed += found - taken;
	batch->vanished += keys.nrows - found - locked;
	return keys.nrows;
}

/* ------------------------------------------------------------------------
 * The call
 * ------------------------------------------------------------------------
 */

static void
report_rows(const Batch *batch, const char *when)
{
	const ZklBatchRequest *request = batch->request;
	const char *verb = !request->copies ? "purged" : request->deletes ? "moved" : "copied";

	ereport(NOTICE,
			(errmsg("%s %lld %s of %s%s", request->dry_run ? "dry run found" : verb, (long long) batch->done, batch->done == 1 ? "row" : "rows",
					batch->source.label, when),
			 batch->present > 0 ? errdetail("The destination already had %lld more.", (long long) batch->present) : 0,
			 errhidecontext(true)));
}

static ZklRows
fetch_keys(const Batch *batch)
{
	ZklRows    *keys;

	zkl_side_begin(&batch->source);
	zkl_side_set_neutral(&batch->source, true);
	keys = zkl_side_query(&batch->source, batch->source.table.nkeys,
						  psprintf("FETCH %d FROM " ZKL_BATCH_CURSOR, MAX_KEYS - MAX_KEYS % Min(batch->request->chunk_rows, MAX_KEYS)));
	zkl_side_end(&batch->source, true);
	return *keys;
}

static void
delay(int64 microseconds)
{
	static uint32 wait_event = 0;

	zkl_watchdog_step(false);
	for (ZklTime end = zkl_now() + microseconds; zkl_now() < end;)
		zkl_sleep((end - zkl_now()) / 1000, &wait_event, "ZklockBatchDelay");
}

static void
run_chunks(Batch *batch)
{
	MemoryContext for_keys = AllocSetContextCreate(batch->context, "zklock batch keys", ALLOCSET_DEFAULT_SIZES);
	MemoryContext for_chunk = AllocSetContextCreate(batch->context, "zklock batch chunk", ALLOCSET_DEFAULT_SIZES);
	const char *list = batch->plan.list;
	ZklTime		next_report = zkl_now() + PROGRESS_PERIOD;
	ZklRows		keys = {0};
	int			tries = 0;

	for (bool is_first = true;; is_first = false)
	{
		int			count;

		if (keys.nrows == 0)
		{
			MemoryContextReset(for_keys);
			MemoryContextSwitchTo(for_keys);
			zkl_watchdog_step(true);
			keys = fetch_keys(batch);
		}
		MemoryContextSwitchTo(for_chunk);
		if (keys.nrows == 0)
			break;
		if (zkl_now() >= next_report)
		{
			report_rows(batch, " so far");
			next_report = zkl_now() + PROGRESS_PERIOD;
		}
		delay(is_first ? 0 : batch->request->chunk_delay);

		zkl_watchdog_step(true);
		count = run_chunk(batch, keys);
		keys.values += count;
		keys.nrows -= count;
		tries = count > 0 ? 0 : tries + 1;
		if (count == 0)
			make_plan(batch);
		if (tries == MAX_TRIES || strcmp(list, batch->plan.list) != 0)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("%s or its destination was altered during the batch", batch->source.label),
					 errhint("Run the batch again.")));
		MemoryContextReset(for_chunk);
	}
	MemoryContextSwitchTo(batch->context);
}

static void
report_result(const Batch *batch)
{
	bool		has_subquery = zkl_plan_has_subquery(batch->request->condition);

	report_rows(batch, "");
	if (batch->locked > 0)
		ereport(WARNING,
				(errmsg("left %lld locked %s in %s", (long long) batch->locked, batch->locked == 1 ? "row" : "rows", batch->source.label),
				 errhint("The next batch takes the rows that still meet its condition.")));

	/*
	 * The application may have changed them, or the batch itself what a
	 * subquery reads.
	 */
	if (batch->changed > 0)
		ereport(has_subquery ? WARNING : NOTICE,
				(errmsg("left %lld %s of %s that no longer met the condition", (long long) batch->changed, batch->changed == 1 ? "row" : "rows", batch->source.label),
				 has_subquery ? errhint("Each chunk checks the condition again. It must not depend on rows that the batch deletes.") : 0));
	if (batch->vanished > 0 && batch->source.table.is_keyless)
		ereport(WARNING,
				(errmsg("lost track of %lld %s of %s, which has no key", (long long) batch->vanished, batch->vanished == 1 ? "row" : "rows", batch->source.label),
				 errdetail("They were updated or deleted during the call, or the table was rewritten."),
				 errhint("The next batch takes the rows that still meet its condition.")));
	if (batch->refused > 0)
		ereport(ERROR,
				(errcode(ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION),
				 errmsg("%s %s", batch->destination.label, batch->difference),
				 batch->request->deletes ?
				 errdetail("Each chunk with such a row was rolled back. Rows left in the source: %lld.", (long long) batch->refused) :
				 errdetail("Rows not copied: %lld.", (long long) batch->refused),
				 !batch->destination.table.has_same_key ?
				 errhint("The keys of the tables differ, so two rows of the source can have one key there. Compare the keys, then the column types and triggers.") :
				 errhint("If the destination already had a row with that key, delete the wrong one of the two%s. "
						 "Otherwise compare the column types of both tables, and check the destination's triggers.",
						 batch->request->deletes || batch->request->overwrites ? "" : ", or set overwrite")));
}

/* Returns true if the deadline has canceled the batch. The abort drops a cursor that was never committed. */
static bool
clean_up(Batch *batch)
{
	bool		expired = zkl_watchdog_stop();
	Portal		cursor = batch->has_cursor && batch->request->source == NULL ? GetPortalByName(ZKL_BATCH_CURSOR) : NULL;

	zkl_link_close(&batch->links[0]);
	zkl_link_close(&batch->links[1]);
	if (cursor != NULL && cursor->createSubid == InvalidSubTransactionId)
		PortalDrop(cursor, false);
	return expired;
}

static char *
show(const char *text)
{
	return text != NULL ? zkl_show_bytes(text, ZKL_TEXT_MESSAGE) : NULL;
}

/* The guard can replace the message of a cancel, so its context names the side. */
static void
cancel_context(void *arg)
{
	if (zkl_side_at_fault != NULL && geterrcode() == ERRCODE_QUERY_CANCELED)
		errcontext("%s", zkl_side_at_fault->label);
}

/* Returns the usual remedy for an error of the source's own statements, or NULL. */
static char *
hint_for_source(int sqlerrcode)
{
	switch (sqlerrcode)
	{
		case ERRCODE_INSUFFICIENT_PRIVILEGE:
			return pstrdup("The batch's role must be able to read all rows of the tables in the condition, and of those whose foreign keys cascade from the source table.");
		case ERRCODE_FOREIGN_KEY_VIOLATION:
			return pstrdup("Move or purge the rows that refer to them first.");
		case ERRCODE_INVALID_CURSOR_NAME:
			return pstrdup("Connect to the source directly, or through a pooler in session mode.");
		default:
			return NULL;
	}
}

/* Puts the side into the message, because zk_jobs keeps no more of an error. */
static void
explain_error(const Batch *batch, ErrorData *error, bool expired)
{
	const ZklSide *side = zkl_side_at_fault;
	const char *label = (side != NULL ? side : &batch->source)->label;

	if (expired)
	{
		error->sqlerrcode = ERRCODE_QUERY_CANCELED;
		error->message = psprintf("%s has not completed a step of the batch within %d seconds", label, ZKL_STEP_SECONDS);
		error->detail = NULL;
		error->hint = pstrdup("Check that the server and its synchronous standbys respond. If it is only slow, lower chunk_rows.");
	}
	else if (side != NULL && error->sqlerrcode != ERRCODE_QUERY_CANCELED)
	{
		error->message = psprintf("%s: %s", label, error->message);
		if (error->hint == NULL && side == &batch->source && batch->plan.list != NULL)
			error->hint = hint_for_source(error->sqlerrcode);
	}
	if (batch->encoding != GetDatabaseEncoding())
	{
		error->message = show(error->message);
		error->detail = show(error->detail);
		error->hint = show(error->hint);
		error->context = show(error->context);
	}
}

void
zkl_batch_run(const ZklBatchRequest *request)
{
	Batch	   *batch = palloc0(sizeof(Batch));
	ErrorContextCallback context = {.previous = error_context_stack, .callback = cancel_context};
	bool		moves = request->deletes && request->copies;

	batch->request = request;
	batch->context = CurrentMemoryContext;
	batch->encoding = GetDatabaseEncoding();
	init_side(&batch->source, &batch->links[0], "source", request->source_table, request->source);
	batch->source.date_order = request->date_order;
	batch->source.uses = ZKL_USE_READ | (request->deletes ? ZKL_USE_DELETE : 0) | (moves ? ZKL_USE_MOVE_FROM : 0);
	if (request->copies)
		init_side(&batch->destination, &batch->links[1], "destination", request->destination_table, request->destination);
	batch->destination.uses = ZKL_USE_INSERT | (moves ? ZKL_USE_MOVE_TO : 0) | (request->overwrites ? ZKL_USE_OVERWRITE : 0);

	zkl_side_at_fault = NULL;
	error_context_stack = &context;
	zkl_watchdog_start();
	PG_TRY();
	{
		zkl_watchdog_step(true);
		connect_sides(batch);
		make_plan(batch);
		zkl_watchdog_step(false);
		list_rows(batch);
		if (!request->dry_run)
			run_chunks(batch);
		report_result(batch);
	}
	PG_CATCH();
	{
		ErrorData  *error;
		bool		expired;

		MemoryContextSwitchTo(batch->context);
		error = CopyErrorData();
		FlushErrorState();
		expired = clean_up(batch);

		/*
		 * If a cancel has made the watchdog end the connection, it is the
		 * cause.
		 */
		if (error->sqlerrcode == ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION || error->sqlerrcode == ERRCODE_CONNECTION_FAILURE)
			CHECK_FOR_INTERRUPTS();
		explain_error(batch, error, expired);
		ReThrowError(error);
	}
	PG_END_TRY();
	(void) clean_up(batch);
	error_context_stack = context.previous;
}
