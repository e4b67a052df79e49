/* zklock: the update from 1.6 to 1.7. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.7'" to load this file. \quit

-- A superuser runs this script in a schema that can belong to another role.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A server that still runs an older library does not find this procedure, and the update fails.
DO LANGUAGE plpgsql $$
BEGIN
	CREATE PROCEDURE @extschema@.zk_batch_move(source_table text, condition text, source text, destination text,
		destination_table text DEFAULT NULL, chunk_rows integer DEFAULT 1000, chunk_delay interval DEFAULT NULL,
		dry_run boolean DEFAULT false, resource text DEFAULT NULL)
	AS 'MODULE_PATHNAME', 'zkl_batch_move'
	LANGUAGE C;
EXCEPTION WHEN undefined_function THEN
	RAISE undefined_function USING MESSAGE = 'the loaded library of zklock is older than version 1.7',
		HINT = 'Restart the server, and repeat the update. If the server does not preload zklock, a new connection is enough.';
END $$;

COMMENT ON PROCEDURE @extschema@.zk_batch_move(text, text, text, text, text, integer, interval, boolean, text) IS
'move the rows that meet a condition to another table, in chunks; source and destination are foreign servers, or NULL for this database';

CREATE PROCEDURE @extschema@.zk_batch_copy(source_table text, condition text, source text, destination text,
	destination_table text DEFAULT NULL, chunk_rows integer DEFAULT 1000, chunk_delay interval DEFAULT NULL,
	dry_run boolean DEFAULT false, resource text DEFAULT NULL, overwrite boolean DEFAULT false)
AS 'MODULE_PATHNAME', 'zkl_batch_copy'
LANGUAGE C;

COMMENT ON PROCEDURE @extschema@.zk_batch_copy(text, text, text, text, text, integer, interval, boolean, text, boolean) IS
'copy the rows that meet a condition and that the destination lacks, in chunks';

CREATE PROCEDURE @extschema@.zk_batch_purge(source_table text, condition text, source text,
	chunk_rows integer DEFAULT 1000, chunk_delay interval DEFAULT NULL, dry_run boolean DEFAULT false, resource text DEFAULT NULL)
AS 'MODULE_PATHNAME', 'zkl_batch_purge'
LANGUAGE C;

COMMENT ON PROCEDURE @extschema@.zk_batch_purge(text, text, text, integer, interval, boolean, text) IS
'delete the rows that meet a condition, in chunks';

CREATE FUNCTION @extschema@.zk_cluster_servers(OUT server text, OUT session text, OUT since timestamptz, OUT version text)
RETURNS SETOF record
AS 'MODULE_PATHNAME', 'zkl_cluster_servers'
LANGUAGE C VOLATILE PARALLEL RESTRICTED COST 10000 ROWS 10;

COMMENT ON FUNCTION @extschema@.zk_cluster_servers() IS
'servers that have a session with this coordinator and use this root';

CREATE FUNCTION @extschema@.zk_check(OUT subject text, OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record
AS 'MODULE_PATHNAME', 'zkl_check'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000 ROWS 10;

COMMENT ON FUNCTION @extschema@.zk_check() IS
'check the set-up of this server and database; the status is ok, warning or error, and problems come first';

--
-- zk_jobs() gets another column. PostgreSQL cannot change the result type of a function, so the old
-- one is renamed here, and dropped after the view has moved to the new one.
--

ALTER FUNCTION @extschema@.zk_jobs() RENAME TO zk_jobs_1_6;

CREATE FUNCTION @extschema@.zk_jobs(
	OUT name text, OUT state text, OUT last_tick timestamptz, OUT next_tick timestamptz,
	OUT running_tick timestamptz, OUT last_caller text, OUT last_started_at timestamptz, OUT last_duration interval,
	OUT failures integer, OUT last_error text, OUT last_error_at timestamptz, OUT schedule text,
	OUT time_zone text, OUT mode text, OUT max_delay interval, OUT timeout interval,
	OUT first_at timestamptz, OUT skipped_to timestamptz, OUT retry_delay interval, OUT max_attempts integer,
	OUT last_called_at timestamptz)
RETURNS SETOF record
AS 'MODULE_PATHNAME', 'zkl_jobs_view'
LANGUAGE C VOLATILE PARALLEL RESTRICTED COST 10000 ROWS 100;

COMMENT ON FUNCTION @extschema@.zk_jobs() IS
'jobs of all servers; see the view of the same name';

-- Users' views depend on the view, so it is replaced in place, with its options.
DO LANGUAGE plpgsql $$
BEGIN
	EXECUTE format('CREATE OR REPLACE VIEW %1$s %2$s AS SELECT * FROM %1$s()', '@extschema@.zk_jobs',
		(SELECT 'WITH (' || array_to_string(reloptions, ', ') || ')' FROM pg_class WHERE oid = '@extschema@.zk_jobs'::regclass));
END $$;

COMMENT ON COLUMN @extschema@.zk_jobs.last_called_at IS 'time of the latest call of the job on this server, or the current time during its attempt; NULL if there was none since the server started';

-- The new zk_jobs() takes the owner and the privileges of the old one. The list is copied in the
-- catalog, because GRANT would record the owner as the grantor of every privilege.
DO LANGUAGE plpgsql $$
DECLARE
	old_function CONSTANT regprocedure := '@extschema@.zk_jobs_1_6()';
	new_function CONSTANT regprocedure := '@extschema@.zk_jobs()';
BEGIN
	EXECUTE format('ALTER FUNCTION %s OWNER TO %s', new_function, (SELECT proowner::regrole FROM pg_proc WHERE oid = old_function::oid));
	UPDATE pg_proc SET proacl = (SELECT proacl FROM pg_proc WHERE oid = old_function::oid) WHERE oid = new_function::oid;
	DELETE FROM pg_init_privs WHERE (classoid, objoid) = ('pg_proc'::regclass::oid, new_function::oid);
	INSERT INTO pg_init_privs
		SELECT new_function::oid, classoid, objsubid, privtype, initprivs FROM pg_init_privs
		WHERE (classoid, objoid) = ('pg_proc'::regclass::oid, old_function::oid);
	DELETE FROM pg_shdepend
	WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND (classid, objid) = ('pg_proc'::regclass::oid, new_function::oid) AND deptype IN ('a', 'i');
	INSERT INTO pg_shdepend
		SELECT dbid, classid, new_function::oid, objsubid, refclassid, refobjid, deptype FROM pg_shdepend
		WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
			AND (classid, objid) = ('pg_proc'::regclass::oid, old_function::oid) AND deptype IN ('a', 'i');

	-- An old function that is still needed leaves the extension, so that pg_dump includes it.
	IF EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid) = ('pg_proc'::regclass::oid, old_function::oid)) THEN
		EXECUTE format('ALTER EXTENSION zklock DROP FUNCTION %s', old_function);
		EXECUTE format('ALTER FUNCTION %s DEPENDS ON EXTENSION zklock', old_function);
		EXECUTE format('COMMENT ON FUNCTION %s IS %L', old_function, 'function of zklock 1.6; drop it when no object depends on it');
	ELSE
		EXECUTE format('DROP FUNCTION %s', old_function);
	END IF;
END $$;

--
-- Privileges.
--

-- The new routines, with their levels; see src/backend/admin/grants.c.
CREATE TEMPORARY TABLE zklock_new (routine, level) AS VALUES
	('@extschema@.zk_batch_move(text, text, text, text, text, integer, interval, boolean, text)'::regprocedure::oid, 'job'),
	('@extschema@.zk_batch_copy(text, text, text, text, text, integer, interval, boolean, text, boolean)'::regprocedure::oid, 'job'),
	('@extschema@.zk_batch_purge(text, text, text, integer, interval, boolean, text)'::regprocedure::oid, 'job'),
	('@extschema@.zk_cluster_servers()'::regprocedure::oid, 'monitor'),
	('@extschema@.zk_check()'::regprocedure::oid, 'monitor');

-- What those levels have in 1.6. A name alone stands for EXECUTE. The level "operate" includes "monitor".
CREATE TEMPORARY TABLE zklock_levels (level, privileges) AS VALUES
	('job', '{zk_xact_lock_acquire, zk_xact_lock_try_acquire, zk_xact_locks_acquire, zk_xact_locks_try_acquire, zk_fencing_token,
		zk_lock_is_held, zk_lock_acquire, zk_lock_try_acquire, zk_lock_wait, zk_locks_acquire, zk_locks_try_acquire, zk_lock_release,
		zk_lock_release_all, zk_semaphore_acquire, zk_semaphore_try_acquire, zk_semaphore_wait, zk_semaphore_release, zk_tick_claim,
		zk_tick_done, zk_tick_last, zk_job_run, zk_fence_present, zk_job_run_due, zk_job_begin, zk_job_end, zk_schedule_ticks}'::text[]),
	('monitor', '{zk_locks, zk_session, zk_lock_stats, zk_lock_stats_total, zk_lock_queue, zk_lock_chain, zk_waits, zk_cluster_locks,
		zk_cluster_jobs, zk_jobs, zk_schedule_ticks, SELECT zk_locks, SELECT zk_session, SELECT zk_lock_stats, SELECT zk_lock_blockers,
		SELECT zk_fence_remote, SELECT zk_jobs}');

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
	GRANT EXECUTE ON FUNCTION @extschema@.zk_cluster_servers(), @extschema@.zk_check() TO pg_monitor;
	CREATE TEMPORARY TABLE zklock_initial AS
		SELECT oid, coalesce(proacl, acldefault('f', proowner)) AS acl FROM pg_proc JOIN pg_temp.zklock_new ON oid = routine;
	REVOKE EXECUTE ON FUNCTION @extschema@.zk_cluster_servers(), @extschema@.zk_check() FROM pg_monitor;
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
