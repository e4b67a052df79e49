-- keys_in_chunks.sql - change all rows of a table that has a guard by a key, 100 keys at a time.
--
-- It uses the table orders of doc/fencing-keys.md. Run it outside a transaction block. It blocks no reader, and waits for
-- the holder of each key.
--
-- - It fails on a null or invalid key. Repair such rows as in "Changing many keys" in doc/fencing-rules.md.
-- - Index the key, or each chunk reads the whole table.
-- - Make the change safe to repeat, because the earlier chunks stay after an error.
-- - It misses rows that the application adds for a key that the loop has passed or has not listed. So first update
--   the application to write the new form of the data.
-- - On ZooKeeper, a role other than a superuser is limited to 100 new keys a second.
-- - For a table on another server, use zk_fence_present, and commit once after you have listed the keys, as
--   account_locks.sql does.

DO $$
DECLARE
    keys int[] := ARRAY(SELECT DISTINCT tenant FROM orders ORDER BY tenant);
    chunk int[];
    names text[];
BEGIN
    FOR i IN 1 .. cardinality(keys) BY 100 LOOP
        chunk := keys[i : i + 99];
        names := ARRAY(SELECT 'tenant/' || unnest(chunk));
        PERFORM zk_xact_locks_acquire(names);
        PERFORM zk_fence_check(n, zk_fencing_token(n)) FROM unnest(names) n ORDER BY n;
        UPDATE orders SET item = lower(item) WHERE tenant = ANY (chunk);
        COMMIT;
    END LOOP;
END $$;
