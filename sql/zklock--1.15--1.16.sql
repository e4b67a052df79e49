/* zklock: the update from 1.15 to 1.16. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.16'" to load this file. \quit

-- A superuser runs this script in a schema that can belong to another role.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A server that still runs an older library does not find this function, and the update fails.
DO LANGUAGE plpgsql $$
BEGIN
	CREATE FUNCTION @extschema@.zk_library_1_16() RETURNS void AS 'MODULE_PATHNAME', 'zkl_library_1_16' LANGUAGE c;
EXCEPTION WHEN undefined_function THEN
	RAISE undefined_function USING MESSAGE = 'the loaded library of zklock is older than version 1.16',
		HINT = 'Restart the server, and repeat the update. If the server does not preload zklock, a new connection is enough.';
END $$;
DROP FUNCTION @extschema@.zk_library_1_16();

CREATE FUNCTION @extschema@.zk_fence_job(resource text, token bigint, step text, OUT process bigint, OUT login bigint, OUT finished bigint)
RETURNS record
AS 'MODULE_PATHNAME', 'zkl_fence_job'
LANGUAGE C VOLATILE PARALLEL UNSAFE;

COMMENT ON FUNCTION @extschema@.zk_fence_job(text, bigint, text) IS
'used by zk_job_run_remote in its target: present a fencing token, and record a step of that attempt';

COMMENT ON PROCEDURE @extschema@.zk_job_run_remote(text, text, text, text, timestamptz) IS
'like zk_job_run_due, but runs the command in the database of a foreign server';

-- This waits for the jobs that are running in this database.
CREATE OR REPLACE VIEW @extschema@.zk_fence_remote AS
	SELECT resource, NULL::int8 AS token, tick, passed
	FROM (SELECT resource, tick, CASE WHEN tick IS NULL AND presented_by LIKE '%; tick reset' THEN true END AS passed
		FROM @extschema@.zk_fence WHERE resource NOT LIKE 'zklock-job/%') AS marks;

--
-- Privileges.
--

-- Each privilege on a routine of the extension, except for those of its owner.
CREATE TEMPORARY VIEW zklock_privileges AS
	SELECT p.oid AS routine, p.proname::text AS name,
		CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
	FROM pg_depend d
		JOIN pg_extension e ON d.refclassid = e.tableoid AND d.refobjid = e.oid
		JOIN pg_proc p ON d.classid = p.tableoid AND d.objid = p.oid
		CROSS JOIN LATERAL aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
	WHERE d.deptype = 'e' AND e.extname = 'zklock' AND a.grantee <> p.proowner;

DO LANGUAGE plpgsql $$
DECLARE
	-- The routines of the level "fence" in 1.15; see src/backend/admin/grants.c.
	fence_level CONSTANT text[] := '{zk_fence_check, zk_fence_guard, zk_fence_once, zk_fence_once_last, zk_fence_require}';
	new_routine CONSTANT oid := '@extschema@.zk_fence_job(text, bigint, text)'::regprocedure;
	initial aclitem[];
	holder text;
BEGIN
	-- As in the install script, the new function gets nothing from PUBLIC's or the database's defaults.
	FOR holder IN SELECT DISTINCT role FROM pg_temp.zklock_privileges WHERE routine = new_routine
	LOOP
		EXECUTE format('REVOKE ALL ON ROUTINE %s FROM %s CASCADE', new_routine::regprocedure, holder);
	END LOOP;

	-- A role that has the whole level gets the new function. pg_dump omits the privileges that an extension's
	-- script has granted, because pg_init_privs records them. So that record is saved first and put back.
	SELECT coalesce(proacl, acldefault('f', proowner)) INTO STRICT initial FROM pg_proc WHERE oid = new_routine;
	FOR holder IN SELECT role FROM pg_temp.zklock_privileges GROUP BY role HAVING array_agg(name) @> fence_level
	LOOP
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', new_routine::regprocedure, holder);
	END LOOP;
	UPDATE pg_init_privs SET initprivs = initial WHERE (classoid, objoid) = ('pg_proc'::regclass::oid, new_routine);

	-- PostgreSQL 17 and later also record a dependency on each role in that list.
	DELETE FROM pg_shdepend d USING pg_proc p
	WHERE p.oid = new_routine AND d.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND (d.classid, d.objid) = ('pg_proc'::regclass::oid, p.oid) AND d.deptype = 'i' AND d.refobjid <> p.proowner
		AND d.refobjid NOT IN (SELECT grantee FROM aclexplode(initial));
END $$;

DROP VIEW pg_temp.zklock_privileges;
