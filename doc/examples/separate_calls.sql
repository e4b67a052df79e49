-- separate_calls.sql - move parents and children that zk_batch_move_with_children refuses.
--
-- These calls are unsafe if deleting a child fires a trigger that changes or deletes its parent, or a child that
-- moves later:
--
-- - If the trigger maintains the order's total, moving the lines sets that total to 0 in the source. The last call
--   then fails, because the copy differs. Only that copy has the right total. "overwrite", or an update of the
--   copy, would destroy it.
-- - If the trigger changes a column of the condition, such as updated_at, the last call no longer finds the orders.
--   They stay in the source without their lines, and the job reports no error.
--
-- They have further drawbacks:
--
-- - The application sees orders without their lines until the last call has succeeded.
-- - If the application changes an order after the first call, its copy differs. See "Different copies" in
--   doc/troubleshooting.md.
-- - A copy that reaches the job's deadline fails, and starts over. For a large backlog, begin with a condition that
--   selects less.
-- - A dry run misses a forgotten child table whose key has no ON DELETE action. With an action, the dry run of the
--   last call fails, because the children are still there.

-- 1. In the source, list the triggers for DELETE on the tables from which archiver may delete.
-- Read those of the children, and give each unsafe one the clause WHEN (session_user <> 'archiver').

SELECT DISTINCT tgrelid::regclass AS child, tgname AS trigger, tgfoid::regproc AS function
FROM pg_trigger
WHERE tgtype & 8 <> 0 AND NOT tgisinternal
  AND (has_table_privilege('archiver', tgrelid, 'DELETE')
       OR has_table_privilege('archiver', pg_partition_root(tgrelid), 'DELETE'));

-- 2. Make this the job's command.
-- It copies the parents, so that the destination's foreign key accepts their children. It then moves each child
-- table, and then the parents.

CALL zk_batch_copy('orders', format('placed_at < %L::timestamptz', $1 - interval '30 days'),
                   source => 'archive_source', destination => 'archive_destination');
CALL zk_batch_move('order_line',
                   format('order_id IN (SELECT id FROM orders WHERE placed_at < %L::timestamptz)',
                          $1 - interval '30 days'),
                   source => 'archive_source', destination => 'archive_destination');
CALL zk_batch_move('orders', format('placed_at < %L::timestamptz', $1 - interval '30 days'),
                   source => 'archive_source', destination => 'archive_destination');
