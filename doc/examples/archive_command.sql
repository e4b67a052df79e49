-- archive_command.sql - the command of the nightly archive in doc/archive.md.
--
-- Copy this file, and write one CALL for each of your steps. After each change, run your copy on each
-- server that runs the job, as a superuser. No other file replaces the command.
--
--   psql -f archive_command.sql jobs
--
-- $1 is the time at which the job was due. A condition runs in the source, and must also cover the rows
-- that an earlier night has left. Write names as in SQL, inside the single quotes:
--
--   CALL zk_batch_move('"Sales"."Order"', format('"PlacedAt" < %L::timestamptz', ...
--
-- archive.dry_run() makes a dry run of each batch. It executes any other statement and rolls it back,
-- which does not undo a write through dblink.

\set ON_ERROR_STOP on

CREATE SCHEMA IF NOT EXISTS archive;

CREATE OR REPLACE FUNCTION archive.command() RETURNS text RETURN $command$
    -- Keep this line. It sets the deadline.
    SELECT zk_batch_stop_at($1 + archive.duration());

    -- No table refers to event, so its rows move alone.
    CALL zk_batch_move('event', format('at < %L::timestamptz', $1 - interval '30 days'),
                       source => 'archive_source', destination => 'archive_destination');

    -- Each order moves together with its children. List only tables whose rows belong to an order,
    -- because those rows are deleted from the source. Do not list one that only points at an order.
    -- A grandchild follows its parent, as in ARRAY['order_line', 'payment', 'line_discount'].
    CALL zk_batch_move_with_children('orders', format('placed_at < %L::timestamptz', $1 - interval '30 days'),
                                     source => 'archive_source', destination => 'archive_destination',
                                     children => ARRAY['order_line']);
$command$;
