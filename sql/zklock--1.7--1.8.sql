/* zklock: the update from 1.7 to 1.8. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.8'" to load this file. \quit

-- A superuser runs this script in a schema that can belong to another role.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A server that still runs an older library does not find this function, and the update fails.
DO LANGUAGE plpgsql $$
BEGIN
	CREATE FUNCTION @extschema@.zk_job_progress(rows bigint)
	RETURNS void
	AS 'MODULE_PATHNAME', 'zkl_job_progress'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
EXCEPTION WHEN undefined_function THEN
	RAISE undefined_function USING MESSAGE = 'the loaded library of zklock is older than version 1.8',
		HINT = 'Restart the server, and repeat the update. If the server does not preload zklock, a new connection is enough.';
END $$;

COMMENT ON FUNCTION @extschema@.zk_job_progress(bigint) IS
'add to the row count of the attempt that this backend runs; outside a job, do nothing';

CREATE FUNCTION @extschema@.zk_batch_stop_at(deadline timestamptz)
RETURNS void
AS 'MODULE_PATHNAME', 'zkl_batch_stop_at'
LANGUAGE C VOLATILE PARALLEL UNSAFE;

COMMENT ON FUNCTION @extschema@.zk_batch_stop_at(timestamptz) IS
'in the command of a job, set the time after which its batches begin no further chunk';

CREATE FUNCTION @extschema@.zk_job_runs(name text,
	OUT tick timestamptz, OUT caller text, OUT started_at timestamptz, OUT duration interval,
	OUT outcome text, OUT rows_done bigint, OUT error text)
RETURNS SETOF record
AS 'MODULE_PATHNAME', 'zkl_job_runs'
LANGUAGE C VOLATILE PARALLEL RESTRICTED COST 10000 ROWS 20;

COMMENT ON FUNCTION @extschema@.zk_job_runs(text) IS
'recent attempts of a job on all servers, the newest first';

--
-- Privileges.
--

-- The new routines, with their levels; see src/backend/admin/grants.c.
CREATE TEMPORARY TABLE zklock_new (routine, level) AS VALUES
	('@extschema@.zk_job_progress(bigint)'::regprocedure::oid, 'job'),
	('@extschema@.zk_batch_stop_at(timestamptz)'::regprocedure::oid, 'job'),
	('@extschema@.zk_job_runs(text)'::regprocedure::oid, 'monitor');

-- What those levels have in 1.7. A name alone stands for EXECUTE. The level "operate" includes "monitor".
CREATE TEMPORARY TABLE zklock_levels (level, privileges) AS VALUES
	('job', '{zk_xact_lock_acquire, zk_xact_lock_try_acquire, zk_xact_locks_acquire, zk_xact_locks_try_acquire, zk_fencing_token,
		zk_lock_is_held, zk_lock_acquire, zk_lock_try_acquire, zk_lock_wait, zk_locks_acquire, zk_locks_try_acquire, zk_lock_release,
		zk_lock_release_all, zk_semaphore_acquire, zk_semaphore_try_acquire, zk_semaphore_wait, zk_semaphore_release, zk_tick_claim,
		zk_tick_done, zk_tick_last, zk_job_run, zk_fence_present, zk_job_run_due, zk_job_begin, zk_job_end, zk_schedule_ticks,
		zk_batch_move, zk_batch_copy, zk_batch_purge}'::text[]),
	('monitor', '{zk_locks, zk_session, zk_lock_stats, zk_lock_stats_total, zk_lock_queue, zk_lock_chain, zk_waits, zk_cluster_locks,
		zk_cluster_jobs, zk_jobs, zk_schedule_ticks, SELECT zk_locks, SELECT zk_session, SELECT zk_lock_stats, SELECT zk_lock_blockers,
		SELECT zk_fence_remote, SELECT zk_jobs, zk_cluster_servers, zk_check}');

-- Each privilege on a member of the extension.
CREATE TEMPORARY VIEW zklock_privileges AS
	SELECT o.classid, o.objid, concat_ws(' ', nullif(a.privilege_type, 'EXECUTE'), o.name) AS privilege,
		CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role, a.grantee = o.owner AS is_owner
	FROM pg_depend d
		JOIN pg_extension e ON d.refclassid = e.tableoid AND d.refobjid = e.oid
		JOIN (SELECT tableoid, oid, relname::text, relowner, relacl FROM pg_class
			UNION ALL
			SELECT tableoid, oid, proname::text, proowner, coalesce(proacl, acldefault('f', proowner))
			FROM pg_proc) o (classid, objid, name, owner, acl) USING (classid, objid)
		CROSS JOIN LATERAL aclexplode(o.acl) a
	WHERE d.deptype = 'e' AND e.extname = 'zklock';

DO LANGUAGE plpgsql $$
DECLARE
	command text;
BEGIN
	-- As in the install script, the new routines get nothing from PUBLIC's or the database's defaults.
	FOR command IN
		SELECT DISTINCT format('REVOKE ALL ON ROUTINE %s FROM %s CASCADE', routine::regprocedure, role)
		FROM pg_temp.zklock_privileges JOIN pg_temp.zklock_new ON (classid, objid) = ('pg_proc'::regclass::oid, routine)
		WHERE NOT is_owner
	LOOP
		EXECUTE command;
	END LOOP;

	-- A role that has a whole level gets its new routines. pg_dump omits the privileges that an extension's
	-- script has granted, because pg_init_privs records them. So that record is saved first and put back.
	-- It has pg_monitor, as after the install script, even if that role has lost a part of its level.
	GRANT EXECUTE ON FUNCTION @extschema@.zk_job_runs(text) TO pg_monitor;
	CREATE TEMPORARY TABLE zklock_initial AS
		SELECT oid, coalesce(proacl, acldefault('f', proowner)) AS acl FROM pg_proc JOIN pg_temp.zklock_new ON oid = routine;
	REVOKE EXECUTE ON FUNCTION @extschema@.zk_job_runs(text) FROM pg_monitor;
	FOR command IN
		SELECT format('GRANT EXECUTE ON ROUTINE %s TO %s', routine::regprocedure, role)
		FROM (SELECT role, array_agg(privilege) AS has FROM pg_temp.zklock_privileges WHERE NOT is_owner GROUP BY role) r
			JOIN pg_temp.zklock_levels ON has @> privileges
			JOIN pg_temp.zklock_new USING (level)
	LOOP
		EXECUTE command;
	END LOOP;
	UPDATE pg_init_privs SET initprivs = acl FROM pg_temp.zklock_initial i WHERE (classoid, objoid) = ('pg_proc'::regclass::oid, i.oid);

	-- PostgreSQL 17 and later also record a dependency on each role in that list.
	DELETE FROM pg_shdepend d USING pg_temp.zklock_initial i JOIN pg_proc p USING (oid)
	WHERE d.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND (d.classid, d.objid) = ('pg_proc'::regclass::oid, p.oid) AND d.deptype = 'i' AND d.refobjid <> p.proowner
		AND d.refobjid NOT IN (SELECT grantee FROM aclexplode(i.acl));
END $$;

DROP VIEW pg_temp.zklock_privileges;
DROP TABLE pg_temp.zklock_initial, pg_temp.zklock_levels, pg_temp.zklock_new;
