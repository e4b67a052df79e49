/*-------------------------------------------------------------------------
 *
 * side.h
 *	  The source or the destination of a batch: its transactions, and its table.
 *
 * A transaction has one of two sets of settings. The user's condition and the table's triggers run with
 * the database's own time zone and search path. Values are printed, and catalogs are read, with neutral
 * ones, so that the same value has the same text on both sides.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_SIDE_H
#define ZKL_SIDE_H

#include "backend/batch/link.h"

/* What a batch does with a table. The source of a move has the first three. */
#define ZKL_USE_READ		0x01
#define ZKL_USE_DELETE		0x02
#define ZKL_USE_MOVE_FROM	0x04
#define ZKL_USE_INSERT		0x08
#define ZKL_USE_MOVE_TO		0x10
#define ZKL_USE_OVERWRITE	0x20

/* All names here are quoted for SQL. */
typedef struct ZklColumn
{
	const char *name;
	const char *type;			/* the base type, without a modifier */
	bool		is_generated;
	bool		is_identity;	/* GENERATED ALWAYS */
	bool		is_varlena;
	bool		has_oids;
	const char *equals;			/* in the key: the operator of the index */
	const char *collate;		/* in the key: its COLLATE clause, or "" */
	const char *equality;		/* in the key: differs if other values are
								 * equal */
} ZklColumn;

/* A foreign key that deletes or changes rows when the row to which they refer is deleted. */
typedef struct ZklReferrer
{
	const char *table;
	const char *join;			/* of that table as "r" with the deleted rows
								 * as "g" */
} ZklReferrer;

typedef struct ZklTable
{
	const char *name;			/* with its schema */
	List	   *columns;		/* of ZklColumn, the key first */
	int			nkeys;
	bool		is_keyless;		/* the place of a row serves as its key */
	bool		has_same_key;	/* a destination, as its source */
	bool		refers_to_itself;
	bool		has_delete_triggers;
	List	   *referrers;		/* of ZklReferrer */
	const char *publications;	/* array of those that publish its deletions */
} ZklTable;

typedef struct ZklSide
{
	const char *label;			/* names the side and the table in messages */
	int			uses;
	ZklLink    *link;			/* two tables of one database share it */
	const char *date_order;		/* replaces that of DateStyle, unless NULL */
	const char *oid;			/* of the table */
	const char *fence;			/* schema of zk_fence_check in another
								 * database */
	const char *version;		/* of the table's definition */
	ZklTable	table;
} ZklSide;

/* side.c. The side on which the batch last waited. Errors from there name it. */
extern const ZklSide *zkl_side_at_fault;

/* Runs the statements that were added to the side's link. */
extern void zkl_side_run(const ZklSide *side);

/* The same with one more statement. Returns its result. */
extern ZklRows *zkl_side_query(const ZklSide *side, int ncolumns, const char *sql);

/* Connects. Returns the encoding of the side's database. */
extern int	zkl_side_open(const ZklSide *side, const char *connection);

/* Sets the encoding of the statements and results of another database. */
extern void zkl_side_set_encoding(const ZklSide *side, int encoding);

/* Begins a transaction with the database's own settings. It commits durably. */
extern void zkl_side_begin(const ZklSide *side);
extern void zkl_side_end(const ZklSide *side, bool commit);

/* Adds a statement that selects the neutral settings, or the database's own. */
extern void zkl_side_set_neutral(const ZklSide *side, bool neutral);

/*
 * Presents the token: in another database with the next statements, and in this one at once. There, no
 * statement may have run in the transaction. "procedure" is a member of the extension.
 */
extern void zkl_side_present(const ZklSide *side, Oid procedure, const char *resource, int64 token);

/* table.c. These need the neutral settings. Finds side->fence, or raises an error. */
extern void zkl_table_find_fence(ZklSide *side);

/* Adds a query whose value changes with the definition of the table. */
extern ZklRows *zkl_table_add_version(const ZklSide *side);

/* Is the result of that query the version for which the side was described? */
extern bool zkl_table_has_version(const ZklSide *side, const ZklRows *version);

/*
 * Fills in side->table, or raises an error if the batch cannot use the table. For a destination,
 * "source" must be described. That keeps only the columns which are copied.
 */
extern void zkl_table_describe(ZklSide *side, ZklSide *source);

/* Returns the position of the column with this name, or -1. */
extern int	zkl_table_find_column(const ZklTable *table, const char *name);

#endif							/* ZKL_SIDE_H */
