-- tenant_guard.sql - the lock 'tenant/' || tenant guards that tenant's rows in the table orders.
--
-- Run this as a role with the level "fence". Replace "public" if zklock is in another schema.
-- doc/fencing.md explains the example.

-- Keep STABLE. Without it, zklock cannot see that a write has missed the previous holder's rows.
CREATE FUNCTION tenant_guard() RETURNS trigger LANGUAGE plpgsql
STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_OP <> 'INSERT' THEN
        PERFORM public.zk_fence_require('tenant/' || tenant)
        FROM old_rows GROUP BY tenant ORDER BY tenant;
    END IF;
    IF TG_OP <> 'DELETE' THEN
        PERFORM public.zk_fence_require('tenant/' || tenant)
        FROM new_rows GROUP BY tenant ORDER BY tenant;
    END IF;
    RETURN NULL;
END $$;

REVOKE ALL ON FUNCTION tenant_guard FROM PUBLIC;

CREATE TRIGGER guard_insert AFTER INSERT ON orders
    REFERENCING NEW TABLE new_rows EXECUTE FUNCTION tenant_guard();
CREATE TRIGGER guard_update AFTER UPDATE ON orders
    REFERENCING OLD TABLE old_rows NEW TABLE new_rows EXECUTE FUNCTION tenant_guard();
CREATE TRIGGER guard_delete AFTER DELETE ON orders
    REFERENCING OLD TABLE old_rows EXECUTE FUNCTION tenant_guard();

-- TRUNCATE names no rows, so it needs a lock of its own. That lock does not exclude the tenants' holders.
CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON orders
    EXECUTE FUNCTION public.zk_fence_guard('all-tenants');
