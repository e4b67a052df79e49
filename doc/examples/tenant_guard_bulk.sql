-- tenant_guard_bulk.sql - the guard of tenant_guard.sql, for statements that write many rows.
--
-- The lock 'tenant/' || tenant guards that tenant's rows in the table orders. This form checks each
-- tenant once for each statement. It refuses a table that has partitions, children or a parent.
-- If you add a child later, change to tenant_guard.sql. Use that file also to guard against a
-- subscription, which fires no statement triggers after its initial copy.
--
-- Run this as a role with the level "fence". Replace "public" if zklock is in another schema.
-- The text of a date or time depends on the writer's settings, so format such a key with to_char().
--
-- To change the form, drop the old function with CASCADE, drop the remaining triggers guard_truncate
-- and keep_alone, and run the other file. Do that in one transaction.

-- This is one statement, so that a refusal leaves no part of the guard behind.
DO $install$
DECLARE
    version int := current_setting('server_version_num');
BEGIN
    -- These releases hide the rows of a MERGE from the triggers if its WITH clause writes the same table.
    IF version <@ ANY (ARRAY['[150000,150016)', '[160000,160012)', '[170000,170008)', '[180000,180002)']::int4range[])
    THEN
        RAISE feature_not_supported USING MESSAGE = 'MERGE can pass this guard in this release of PostgreSQL',
            HINT = 'Update to 15.16, 16.12, 17.8, 18.2 or later, or use tenant_guard.sql.';
    END IF;

    -- Keep STABLE. Without it, zklock cannot see that a write has missed the previous holder's rows.
    -- A session keeps the plans of its first statement, so JIT for a large one would slow all later ones.
    CREATE FUNCTION tenant_guard_bulk() RETURNS trigger LANGUAGE plpgsql
    STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    BEGIN
        IF TG_OP <> 'INSERT' THEN
            PERFORM public.zk_fence_require(lock_name)
            FROM (SELECT DISTINCT ('tenant/' || tenant) COLLATE "C" FROM old_rows) names (lock_name);
        END IF;
        IF TG_OP <> 'DELETE' THEN
            PERFORM public.zk_fence_require(lock_name)
            FROM (SELECT DISTINCT ('tenant/' || tenant) COLLATE "C" FROM new_rows) names (lock_name);
        END IF;
        RETURN NULL;
    END $$;

    REVOKE ALL ON FUNCTION tenant_guard_bulk FROM PUBLIC;

    -- Keep this trigger, although it never fires. A write that names a parent would pass the guard.
    -- PostgreSQL allows such a trigger only on a table that is not partitioned and has no parent, and
    -- then refuses to give the table a parent.
    CREATE TRIGGER keep_alone AFTER DELETE ON orders REFERENCING OLD TABLE old_rows
        FOR EACH ROW WHEN (false) EXECUTE FUNCTION pg_catalog.suppress_redundant_updates_trigger();

    CREATE TRIGGER guard_insert AFTER INSERT ON orders REFERENCING NEW TABLE new_rows
        FOR EACH STATEMENT EXECUTE FUNCTION tenant_guard_bulk();
    CREATE TRIGGER guard_update AFTER UPDATE ON orders REFERENCING OLD TABLE old_rows NEW TABLE new_rows
        FOR EACH STATEMENT EXECUTE FUNCTION tenant_guard_bulk();
    CREATE TRIGGER guard_delete AFTER DELETE ON orders REFERENCING OLD TABLE old_rows
        FOR EACH STATEMENT EXECUTE FUNCTION tenant_guard_bulk();

    -- TRUNCATE names no rows, so it needs a lock of its own. That lock does not exclude the tenants' holders.
    CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON orders
        EXECUTE FUNCTION public.zk_fence_guard('all-tenants');

    -- A write that names a child would pass the guard too.
    IF EXISTS (SELECT FROM pg_trigger JOIN pg_inherits ON inhparent = tgrelid
               WHERE tgfoid = 'tenant_guard_bulk()'::regprocedure)
    THEN
        RAISE feature_not_supported USING MESSAGE = 'this guard cannot protect a table with children',
            HINT = 'Use tenant_guard.sql.';
    END IF;
END $install$;
