-- overwrite_copies.sql - repair many copies of the nightly archive that differ from their source.
--
-- Use it only if the application has changed those rows in the source, and no key was reused. Read "Different copies"
-- in doc/troubleshooting.md first.

-- 1. In the destination, permit the update. Revoke that privilege afterwards.

GRANT UPDATE ON order_line TO archiver;

-- 2. On a job server, run the copy as archiver. Use the job's condition, with the failed tick.

SELECT zk_lock_acquire('archive');
CALL zk_batch_copy('order_line', $$order_id IN (SELECT id FROM orders
        WHERE placed_at < timestamptz '2026-03-10 02:00+00' - interval '30 days')$$,
    'archive_source', 'archive_destination', resource => 'archive', overwrite => true);
SELECT zk_lock_release('archive');
