/* zklock: the update from 1.5 to 1.6. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.6'" to load this file. \quit

-- A superuser runs this script in a schema that can belong to another role.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A server that still runs an older library does not find this function, and the update fails.
DO LANGUAGE plpgsql $$
BEGIN
	CREATE FUNCTION @extschema@.zk_fence_require(resource text)
	RETURNS void
	AS 'MODULE_PATHNAME', 'zkl_fence_require'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
EXCEPTION WHEN undefined_function THEN
	RAISE undefined_function USING MESSAGE = 'the loaded library of zklock is older than version 1.6',
		HINT = 'Restart the server, and repeat the update. If the server does not preload zklock, a new connection is enough.';
END $$;

COMMENT ON FUNCTION @extschema@.zk_fence_require(text) IS
'check the fencing token that this backend holds or this transaction has presented; raises an error if there is none';

DO LANGUAGE plpgsql $$
DECLARE
	routine CONSTANT oid := '@extschema@.zk_fence_require(text)'::regprocedure;
	fence_level CONSTANT text[] := '{EXECUTE zk_fence_check, EXECUTE zk_fence_guard, EXECUTE zk_fence_once,
		EXECUTE zk_fence_once_last, SELECT zk_fence_remote, INSERT zk_fence_remote}';
	initial aclitem[];
	role text;
BEGIN
	-- As in the install script, the function gets nothing from PUBLIC's or the database's defaults.
	FOR role IN
		SELECT CASE WHEN grantee = 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
		FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner))) WHERE oid = routine AND grantee <> proowner
	LOOP
		EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', routine::regprocedure, role);
	END LOOP;

	-- A role that has the whole level "fence" gets it. pg_dump omits the privileges that an extension's
	-- script has granted, because pg_init_privs records them. So that record is saved first and put back.
	SELECT coalesce(proacl, acldefault('f', proowner)) INTO initial FROM pg_proc WHERE oid = routine;
	FOR role IN
		SELECT CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
		FROM pg_depend d
			JOIN pg_extension e ON d.refclassid = e.tableoid AND d.refobjid = e.oid
			JOIN (SELECT tableoid, oid, relname, relacl FROM pg_class
				UNION ALL
				SELECT tableoid, oid, proname, proacl FROM pg_proc) o (classid, objid, name, acl) USING (classid, objid)
			CROSS JOIN LATERAL aclexplode(o.acl) a
		WHERE d.deptype = 'e' AND e.extname = 'zklock'
		GROUP BY a.grantee HAVING array_agg(concat_ws(' ', a.privilege_type, o.name)) @> fence_level
	LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', routine::regprocedure, role);
	END LOOP;
	UPDATE pg_init_privs SET initprivs = initial WHERE (classoid, objoid) = ('pg_proc'::regclass::oid, routine);

	-- PostgreSQL 17 and later also record a dependency on each role in that list.
	DELETE FROM pg_shdepend
	WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND (classid, objid) = ('pg_proc'::regclass::oid, routine) AND deptype = 'i'
		AND refobjid <> (SELECT proowner FROM pg_proc WHERE oid = routine);
END $$;
