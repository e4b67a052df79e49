-- truncate_guards.sql - give each partition of the table orders its own guard for TRUNCATE.
--
-- That is needed in a managed target, or if the server does not preload zklock. The file adds the missing guards.
-- Run it again after you add partitions. In a managed target, put the schema zk on the search_path first.

DO $$
DECLARE
    part regclass;
BEGIN
    FOR part IN
        SELECT relid FROM pg_partition_tree('orders')
        EXCEPT SELECT tgrelid FROM pg_trigger WHERE tgname = 'guard_truncate'
        EXCEPT SELECT ftrelid FROM pg_foreign_table
    LOOP
        EXECUTE format('CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON %s
            EXECUTE FUNCTION zk_fence_guard(%L)', part, 'all-tenants');
    END LOOP;
END $$;
