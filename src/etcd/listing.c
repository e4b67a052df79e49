/*-------------------------------------------------------------------------
 *
 * listing.c
 *	  List the locks and the records of jobs that etcd has, one page at a time.
 *
 * A page is one range read of at most ZKL_LIST_ITEMS keys. The cursor is the key
 * at which the next read starts, without the folder that is listed. Other
 * clients can write any key below the root; those that stand for no name are
 * skipped, so a page can be empty although more follow.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "etcd/internal.h"

#define LIST_KEY_SIZE	(ZKL_NOTE_PATH_SIZE + ZKL_CURSOR_SIZE)

static void on_page(Etcd *etcd, Call *call, const Answer *answer, ZklTime now);

static bool
lists_jobs(const ZklQuestion *question)
{
	return question->kind == ZKL_QUESTION_LIST_JOBS;
}

/* Writes the key that is "rest" in the listed folder, and returns its length. */
static size_t
make_key(const Etcd *etcd, const ZklQuestion *question, const char *rest, char key[LIST_KEY_SIZE])
{
	char		folder[ZKL_NOTE_PATH_SIZE];

	zkl_folder_of_notes(folder, etcd->target.root, question->note.kind);
	return (size_t) snprintf(key, LIST_KEY_SIZE, "%s/%s", lists_jobs(question) ? folder : etcd->target.root, rest);
}

void
etcd_listing_send(Etcd *etcd, int place, ZklTime now)
{
	Asked	   *asked = &etcd->asked[place];
	const ZklQuestion *question = &asked->question;
	EtcdTxn    *txn = etcd_txn_new(&etcd->arena);
	Call	   *call = etcd_call_new(etcd, on_page);
	char		component[ZKL_COMPONENT_SIZE];
	char		key[LIST_KEY_SIZE];
	EtcdRange  *range;

	zkl_name_component(component, question->name);
	(void) make_key(etcd, question, lists_jobs(question) ? component : question->name, key);
	range = etcd_get_all(&etcd->arena, txn, ETCD_THEN, key);
	if (question->cursor[0] != '\0')
	{
		(void) make_key(etcd, question, question->cursor, key);
		range->key = etcd_bytes(&etcd->arena, key);
	}
	range->limit = Min(asked->rows, ZKL_LIST_ITEMS);
	range->keys_only = !lists_jobs(question);
	call->place = place;
	call->turn = ++asked->turn;
	asked->begun = true;
	etcd_call_txn(etcd, call, txn, now);
}

/* Whether the key is "<name>//<contender>". If so, sets "name". */
static bool
queue_of_key(const char *key, size_t len, char name[ZKL_NAME_MAX + 1])
{
	for (size_t i = 0; i + 1 < len && i <= ZKL_NAME_MAX; i++)
		if (key[i] == '/' && key[i + 1] == '/')
		{
			memcpy(name, key, i);
			name[i] = '\0';
			return zkl_is_queue_name(key, i);
		}
	return false;
}

/* Sets the cursor to the first key that is above all keys with this beginning. */
static void
skip_all_with(const char *beginning, size_t len, char cursor[ZKL_CURSOR_SIZE])
{
	while (len > 0 && (unsigned char) beginning[len - 1] == 0xff)
		len--;
	memcpy(cursor, beginning, len);
	cursor[len] = '\0';
	if (len > 0)
		cursor[len - 1] = (char) ((unsigned char) cursor[len - 1] + 1);
}

/* Sets the cursor above the last key of a page, and above what need not be read with it. */
static void
advance_cursor(const ZklQuestion *question, const char *key, size_t len, char cursor[ZKL_CURSOR_SIZE])
{
	size_t		text = strnlen(key, len);
	const char *slash = memchr(key, '/', Min(text, ZKL_NAME_MAX));
	char		name[ZKL_NAME_MAX + 1];

	if (question->note.kind == ZKL_NOTE_MEMBER && slash != NULL)
		skip_all_with(key, (size_t) (slash - key) + 1, cursor); /* a folder, such as
																 * that of the jobs */
	else if (!lists_jobs(question) && queue_of_key(key, len, name))
		skip_all_with(key, strlen(name) + 2, cursor);
	else if (len > 0 && key[0] == '.')
		skip_all_with(key, 1, cursor);	/* no name begins with a dot */
	else if (text >= ZKL_COMPONENT_SIZE)
		skip_all_with(key, ZKL_COMPONENT_SIZE, cursor); /* or is as long */
	else
		snprintf(cursor, ZKL_CURSOR_SIZE, "%.*s\x01", (int) text, key); /* or contains a NUL */
}

/* Adds the key's name to the page, unless it has none or is there already. */
static void
add_item(const ZklQuestion *question, ZklAnswer *page, const char *key, size_t len, const EtcdKv *kv)
{
	ZklListItem *item = &page->items[page->nitems];
	ZklNodeData member;

	if (!(lists_jobs(question) ? zkl_name_of_note(item->name, question->note.kind, key, len) :
		  queue_of_key(key, len, item->name)) ||
		strncmp(item->name, question->name, strlen(question->name)) != 0 ||
		(page->nitems > 0 && strcmp(item->name, item[-1].name) == 0))
		return;
	item->exists = true;
	item->len = (int) Min(kv->value.len, ZKL_LIST_DATA_SIZE);
	if (item->len > 0)
		memcpy(item->data, kv->value.data, item->len);
	if (question->note.kind == ZKL_NOTE_MEMBER && zkl_nodedata_read(item->data, item->len, &member))
		item->created = etcd_time_of(&member);
	page->nitems++;
}

static void
on_page(Etcd *etcd, Call *call, const Answer *answer, ZklTime now)
{
	Asked	   *asked = etcd_asked_of(etcd, call, answer, now);
	const EtcdTxnResponse *txn;
	const EtcdRangeResponse *range;
	char		folder[LIST_KEY_SIZE];
	size_t		skip;
	ZklAnswer  *page;

	if (asked == NULL || (txn = etcd_asked_txn(etcd, call, answer)) == NULL)
		return;
	range = etcd_part_range(txn, 0);
	skip = make_key(etcd, &asked->question, "", folder);
	page = etcd_alloc(&etcd->reporter, ZKL_PAGE_SIZE);
	zkl_answer_make_page(page);
	for (size_t k = 0; range != NULL && k < range->n_kvs && k < ZKL_LIST_ITEMS; k++)
	{
		const EtcdKv *kv = range->kvs[k];
		const char *key;

		if (kv->key.len < skip)
			continue;
		key = (const char *) kv->key.data + skip;
		add_item(&asked->question, page, key, kv->key.len - skip, kv);
		if (range->more)
			advance_cursor(&asked->question, key, kv->key.len - skip, page->cursor);
	}
	etcd_asked_answer(etcd, call->place, page, ZKL_ANSWER_OK, "");
}
