/*-------------------------------------------------------------------------
 *
 * listing.c
 *	  List the locks and the records of jobs that ZooKeeper has, one page at a time.
 *
 * A page has the next ZKL_LIST_ITEMS children of one directory, in byte order.
 * The worker reads each of them: the children of a lock directory, or the data
 * of a record. The cursor is the name of the last child. The backend
 * descends into subdirectories.
 *
 * ZooKeeper returns a directory only as a whole, so the worker keeps the list
 * for the following pages. A first page always lists the directory, and replaces
 * the kept list if more pages follow. A kept list is therefore at least as new as
 * the first page of every listing that uses it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <stdio.h>
#include <string.h>

#include "zookeeper/internal.h"

static void on_directory(Zk *zk, ZklOp *op, ZklTime now);
static void on_item(Zk *zk, ZklOp *op, ZklTime now);

static bool
lists_jobs(const ZklQuestion *question)
{
	return question->kind == ZKL_QUESTION_LIST_JOBS;
}

/* The length of the prefix up to and including its last slash. */
static int
directory_length(const char *prefix)
{
	const char *slash = strrchr(prefix, '/');

	return slash == NULL ? 0 : (int) (slash - prefix) + 1;
}

static ZklOp *
listing_op(Zk *zk, ZklReplied replied, int place, int item, ZklTime now)
{
	ZklOp	   *op = zk_op(zk, replied, -1, now);

	op->place = place * ZKL_LIST_ITEMS + item;
	op->turn = zk->asked[place].turn;
	op->want_names = op->want_all = true;
	return op;
}

/* Sets the path of the directory that the query lists. */
static void
directory_path(const Zk *zk, const ZklQuestion *question, char path[ZKL_NOTE_PATH_SIZE])
{
	int			length = directory_length(question->name);

	if (lists_jobs(question))
		zkl_folder_of_notes(path, zk->target.root, question->note.kind);
	else if (length == 0)
		snprintf(path, ZKL_NOTE_PATH_SIZE, "%s", zk->target.root);
	else
		snprintf(path, ZKL_NOTE_PATH_SIZE, "%s/%.*s", zk->target.root, length - 1, question->name);
}

/* Returns the kept list of this directory. Without one, it returns the least recently used list. */
static ChildList *
kept_list(Zk *zk, const char *path)
{
	ChildList  *oldest = &zk->kept_lists[0];

	for (ChildList *list = zk->kept_lists; list < zk->kept_lists + KEPT_LISTS; list++)
	{
		if (strcmp(list->path, path) == 0)
			return list;
		if (list->used_at < oldest->used_at)
			oldest = list;
	}
	return oldest;
}

static void
forget_list(ChildList *list)
{
	free(list->names);
	memset(list, 0, sizeof(*list));
}

/* Whether the child stands for a name with the prefix. If so, sets "name". */
static bool
name_of_child(const ZklQuestion *question, const char *child, char name[ZKL_NAME_MAX + 1])
{
	bool		valid;

	if (lists_jobs(question))
		valid = zkl_name_of_note(name, question->note.kind, child, strlen(child));
	else
		valid = snprintf(name, ZKL_NAME_MAX + 1, "%.*s%s", directory_length(question->name), question->name,
						 child) <= ZKL_NAME_MAX && zkl_is_queue_name(name, strlen(name));
	return valid && strncmp(name, question->name, strlen(question->name)) == 0;
}

/* Fills the page with the first children after the cursor. The list remembers where the page ends. */
static void
select_children(const ZklQuestion *question, ChildList *list, ZklAnswer *page)
{
	const char *child = list->names;
	int			i = 0;

	if (list->last != NULL && strcmp(list->last, question->cursor) <= 0)
	{
		child = list->last;
		i = list->last_index;
	}
	for (; i < list->nnames; i++, child += strlen(child) + 1)
	{
		if (strcmp(child, question->cursor) <= 0 || !name_of_child(question, child, page->items[page->nitems].name))
			continue;
		if (++page->nitems == ZKL_LIST_ITEMS)
		{
			snprintf(page->cursor, sizeof(page->cursor), "%s", child);
			list->last = child;
			list->last_index = i;
			return;
		}
	}
}

static bool
send_item(Zk *zk, int place, int item, ZklTime now)
{
	const Asked *asked = &zk->asked[place];
	const char *name = asked->answer->items[item].name;
	ZklOp	   *op = listing_op(zk, on_item, place, item, now);
	char		path[ZKL_NOTE_PATH_SIZE];

	if (lists_jobs(&asked->question))
	{
		zkl_path_of_note(path, zk->target.root, asked->question.note.kind, name);
		return zk_sent(zk, zkl_send_get(op, path, false), now);
	}
	zkl_dir_path(path, zk->target.root, name);
	return zk_sent(zk, zkl_send_list(op, path, false), now);
}

/*
 * Selects a page from the list and requests its items. Returns whether all requests were sent.
 * The list is freed after its last page.
 */
static bool
send_page(Zk *zk, int place, ChildList *list, ZklTime now)
{
	Asked	   *asked = &zk->asked[place];
	ZklAnswer  *page = asked->answer;

	zkl_answer_make_page(page);
	select_children(&asked->question, list, page);
	list->used_at = now;
	if (page->cursor[0] == '\0')
		forget_list(list);
	asked->pending = page->nitems;
	for (int i = 0; i < page->nitems; i++)
		if (!send_item(zk, place, i, now))
			return false;
	if (page->nitems == 0)
		zk_asked_answer(zk, place, ZKL_RC_OK);
	return true;
}

/* Returns whether the requests were sent; else the page is to be tried again. */
bool
zk_listing_send(Zk *zk, int place, ZklTime now)
{
	const ZklQuestion *question = &zk->asked[place].question;
	char		path[ZKL_NOTE_PATH_SIZE];
	ChildList  *kept;

	directory_path(zk, question, path);
	kept = kept_list(zk, path);
	if (question->cursor[0] != '\0' && strcmp(kept->path, path) == 0)
		return send_page(zk, place, kept, now);

	/* Reads that follow a write are current on any server. */
	if (question->note.kind != ZKL_NOTE_TICK && !zk_asked_send_barrier(zk, place, now))
		return false;
	return zk_sent(zk, zkl_send_list(listing_op(zk, on_directory, place, 0, now), path, false), now);
}

static void
on_directory(Zk *zk, ZklOp *op, ZklTime now)
{
	int			place = op->place / ZKL_LIST_ITEMS;
	Asked	   *asked = zk_asked_of(zk, op, place);
	ChildList	list = {.names = op->names, .nnames = op->nnames};

	if (asked == NULL)
		return;

	/*
	 * An existing directory has a list, unless the library thread had no
	 * memory.
	 */
	if (zk->link != LINK_CONNECTED || (op->rc == ZKL_RC_OK && op->names == NULL))
	{
		asked->begun = false;
		return;
	}
	if (op->rc != ZKL_RC_OK && op->rc != ZKL_RC_NONODE)
	{
		zk_asked_answer(zk, place, op->rc);
		return;
	}
	op->names = NULL;
	directory_path(zk, &asked->question, list.path);
	asked->begun = send_page(zk, place, &list, now);
	if (list.names != NULL)
	{
		ChildList  *kept = kept_list(zk, list.path);

		forget_list(kept);
		*kept = list;
	}
}

/* Sets what a lock's directory contains. A semaphore's directories have only contenders. */
static void
classify_children(ZklListItem *item, const ZklOp *op)
{
	bool		semaphore = zkl_name_check(item->name, strlen(item->name)) != ZKL_NAME_OK;
	const char *child = op->names;

	for (int i = 0; i < op->nnames; i++, child += strlen(child) + 1)
	{
		ZklContender contender;

		if (semaphore || zkl_contender_parse(child, &contender))
			item->exists = true;
		else
			item->has_subdirectories = true;
	}
}

static void
on_item(Zk *zk, ZklOp *op, ZklTime now)
{
	int			place = op->place / ZKL_LIST_ITEMS;
	Asked	   *asked = zk_asked_of(zk, op, place);
	ZklListItem *item;

	(void) now;
	if (asked == NULL)
		return;
	item = &asked->answer->items[op->place % ZKL_LIST_ITEMS];
	if (op->rc == ZKL_RC_NOAUTH)
		item->denied = true;
	else if (op->rc == ZKL_RC_OK && lists_jobs(&asked->question))
	{
		item->exists = true;
		item->created = op->ctime;
		item->len = Min(op->len, ZKL_LIST_DATA_SIZE);
		memcpy(item->data, op->text, item->len);
	}
	else if (op->rc == ZKL_RC_OK)
		classify_children(item, op);
	else if (op->rc != ZKL_RC_NONODE)
	{
		zk_asked_answer(zk, place, op->rc);
		return;
	}
	if (--asked->pending == 0)
		zk_asked_answer(zk, place, ZKL_RC_OK);
}
