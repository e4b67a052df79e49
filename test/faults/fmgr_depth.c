/*-------------------------------------------------------------------------
 *
 * fmgr_depth.c
 *	  Count function calls that have started and not ended, as pg_hint_plan does.
 *
 * open_calls() returns two counts: one taken before the earlier hook runs, and one taken after it.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "utils/builtins.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

PG_FUNCTION_INFO_V1(open_calls);

static fmgr_hook_type prev_fmgr;
static int	before;
static int	after;

static void
count_calls(FmgrHookEventType event, FmgrInfo *flinfo, Datum *private)
{
	int			step = event == FHET_START ? 1 : -1;

	before += step;
	if (prev_fmgr)
		prev_fmgr(event, flinfo, private);
	after += step;
}

Datum
open_calls(PG_FUNCTION_ARGS)
{
	PG_RETURN_TEXT_P(cstring_to_text(psprintf("%d %d", before, after)));
}

void
_PG_init(void)
{
	prev_fmgr = fmgr_hook;
	fmgr_hook = count_calls;
}
