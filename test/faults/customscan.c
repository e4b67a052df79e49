/*-------------------------------------------------------------------------
 *
 * customscan.c
 *	  Run statements without a local transaction ID, as Citus does.
 *
 * A statement whose first or last table is named "sharded" becomes a custom scan that returns no rows.
 * As in Citus, its plan keeps only the command type and the range table.
 * The table "scanned" keeps its plan, but is read by a custom scan.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "nodes/extensible.h"
#include "optimizer/pathnode.h"
#include "optimizer/paths.h"
#include "utils/lsyscache.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

static ExecutorStart_hook_type prev_start;

static void
begin_scan(CustomScanState *node, EState *estate, int eflags)
{
}

static TupleTableSlot *
next_row(CustomScanState *node)
{
	return NULL;
}

static void
end_scan(CustomScanState *node)
{
}

static const CustomExecMethods exec_methods = {
	.CustomName = "nothing", .BeginCustomScan = begin_scan, .ExecCustomScan = next_row,
	.EndCustomScan = end_scan, .ReScanCustomScan = end_scan
};

static Node *
create_state(CustomScan *scan)
{
	CustomScanState *state = makeNode(CustomScanState);

	state->methods = &exec_methods;
	return (Node *) state;
}

static const CustomScanMethods scan_methods = {.CustomName = "nothing", .CreateCustomScanState = create_state};

static Plan *
plan_path(PlannerInfo *root, RelOptInfo *rel, CustomPath *path, List *tlist, List *clauses, List *plans)
{
	CustomScan *scan = makeNode(CustomScan);

	scan->methods = &scan_methods;
	scan->scan.scanrelid = rel->relid;
	scan->scan.plan.targetlist = tlist;
	return &scan->scan.plan;
}

static const CustomPathMethods path_methods = {.CustomName = "nothing", .PlanCustomPath = plan_path};

static bool
is_table(const RangeTblEntry *rte, const char *name)
{
	return rte->rtekind == RTE_RELATION && strcmp(get_rel_name(rte->relid), name) == 0;
}

static void
add_custom_path(PlannerInfo *root, RelOptInfo *rel, Index rti, RangeTblEntry *rte)
{
	CustomPath *path;

	if (!is_table(rte, "scanned"))
		return;
	path = makeNode(CustomPath);
	path->path.pathtype = T_CustomScan;
	path->path.parent = rel;
	path->path.pathtarget = rel->reltarget;
	path->methods = &path_methods;
	rel->pathlist = NIL;
	add_path(rel, &path->path);
}

/* The planner's hook changes between versions, so the plan is replaced here. Load this after zklock. */
static void
replace_plan(QueryDesc *query, int eflags)
{
	PlannedStmt *stmt = query->plannedstmt;

	if (stmt->rtable != NIL &&
		(is_table(linitial(stmt->rtable), "sharded") || is_table(llast(stmt->rtable), "sharded")))
	{
		CustomScan *scan = makeNode(CustomScan);

		scan->methods = &scan_methods;
		stmt->planTree = &scan->scan.plan;
		stmt->subplans = stmt->rowMarks = NIL;
		stmt->hasModifyingCTE = false;
#if PG_VERSION_NUM < 190000
		stmt->resultRelations = NIL;
#else
		stmt->resultRelationRelids = NULL;
#endif
	}
	prev_start(query, eflags);
}

void
_PG_init(void)
{
	prev_start = ExecutorStart_hook;
	ExecutorStart_hook = replace_plan;
	set_rel_pathlist_hook = add_custom_path;
}
