-- archive_command.sql - the command of the nightly archive in doc/install.md.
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
-- which does not undo a write through dblink. Name the procedures without a schema, or the dry run fails.

\set ON_ERROR_STOP on

CREATE SCHEMA IF NOT EXISTS archive;

CREATE OR REPLACE FUNCTION archive.command() RETURNS text RETURN $command$
    -- Keep this line. It sets the deadline.
    SELECT zk_batch_stop_at($1 + archive.duration());

    -- A table without children needs one step.
    CALL zk_batch_move('event', format('at < %L::timestamptz', $1 - interval '30 days'),
                       source => 'archive_source', destination => 'archive_destination');

    -- Copy the parents, so that the destination's foreign key accepts their children.
    CALL zk_batch_copy('orders', format('placed_at < %L::timestamptz', $1 - interval '30 days'),
                       source => 'archive_source', destination => 'archive_destination',
                       overwrite => true);

    -- Move the children, with one step for each table that refers to the parents.
    CALL zk_batch_move('order_line',
                       format('order_id IN (SELECT id FROM orders WHERE placed_at < %L::timestamptz)',
                              $1 - interval '30 days'),
                       source => 'archive_source', destination => 'archive_destination');

    -- Move the parents.
    CALL zk_batch_move('orders', format('placed_at < %L::timestamptz', $1 - interval '30 days'),
                       source => 'archive_source', destination => 'archive_destination');
$command$;
