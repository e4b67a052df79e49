/* zklock: the update from 1.15 to 1.16. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.16'" to load this file. \quit

-- A superuser runs this script in a schema that can belong to another role.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A server that still runs an older library does not find this function, and the update fails.
DO LANGUAGE plpgsql $$
BEGIN
	CREATE FUNCTION @extschema@.zk_fence_job(resource text, token bigint, step text, OUT process bigint, OUT login bigint, OUT finished bigint)
	RETURNS record
	AS 'MODULE_PATHNAME', 'zkl_fence_job'
	LANGUAGE C VOLATILE PARALLEL UNSAFE;
EXCEPTION WHEN undefined_function THEN
	RAISE undefined_function USING MESSAGE = 'the loaded library of zklock is older than version 1.16',
		HINT = 'Restart the server, and repeat the update. If the server does not preload zklock, a new connection is enough.';
END $$;

COMMENT ON FUNCTION @extschema@.zk_fence_job(text, bigint, text) IS
'used by zk_job_run_remote in its target: present a fencing token, and record a step of that attempt';

COMMENT ON PROCEDURE @extschema@.zk_job_run_remote(text, text, text, text, timestamptz) IS
'like zk_job_run_due, but runs the command in the database of a foreign server';

-- This waits for the jobs that are running in this database.
CREATE OR REPLACE VIEW @extschema@.zk_fence_remote AS
	SELECT resource, NULL::int8 AS token, tick, passed
	FROM (SELECT resource, tick, CASE WHEN tick IS NULL AND presented_by LIKE '%; tick reset' THEN true END AS passed
		FROM @extschema@.zk_fence WHERE resource NOT LIKE 'zklock-job/%') AS marks;

CREATE FUNCTION @extschema@.zk_job_reopen(name text, tick timestamptz)
RETURNS void
AS 'MODULE_PATHNAME', 'zkl_job_reopen'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION @extschema@.zk_job_reopen(text, timestamptz) IS
'let the next caller run a tick that was missed or given up';

CREATE FUNCTION @extschema@.zk_job_runs(
	OUT name text, OUT tick timestamptz, OUT caller text, OUT started_at timestamptz, OUT duration interval,
	OUT outcome text, OUT rows_done bigint, OUT error text)
RETURNS SETOF record
AS 'MODULE_PATHNAME', 'zkl_all_job_runs'
LANGUAGE C VOLATILE PARALLEL RESTRICTED COST 100000 ROWS 1000;

COMMENT ON FUNCTION @extschema@.zk_job_runs() IS
'recent attempts and gaps of all jobs';

--
-- zk_jobs() gets more columns. PostgreSQL cannot change the result type of a function, so the old
-- one is renamed here, and dropped after the view has moved to the new one.
--

ALTER FUNCTION @extschema@.zk_jobs() RENAME TO zk_jobs_1_15;

CREATE FUNCTION @extschema@.zk_jobs(
	OUT name text, OUT state text, OUT last_tick timestamptz, OUT next_tick timestamptz,
	OUT running_tick timestamptz, OUT last_caller text, OUT last_started_at timestamptz, OUT last_duration interval,
	OUT failures integer, OUT last_error text, OUT last_error_at timestamptz, OUT schedule text,
	OUT time_zone text, OUT mode text, OUT max_delay interval, OUT timeout interval,
	OUT first_at timestamptz, OUT skipped_to timestamptz, OUT retry_delay interval, OUT max_attempts integer,
	OUT last_called_at timestamptz,
	OUT missed_at timestamptz, OUT given_up_at timestamptz, OUT target_behind_at timestamptz,
	OUT work_missing_at timestamptz, OUT call_failed_at timestamptz, OUT lost_ticks bigint, OUT reopened_tick timestamptz)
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

COMMENT ON COLUMN @extschema@.zk_jobs.missed_at IS 'when a call last found ticks that had closed without a start; NULL if all those are done';
COMMENT ON COLUMN @extschema@.zk_jobs.given_up_at IS 'when a tick last reached max_attempts, or was found closed and unfinished; NULL if all those are done';
COMMENT ON COLUMN @extschema@.zk_jobs.target_behind_at IS 'when a call last found that the target lacks a finished tick';
COMMENT ON COLUMN @extschema@.zk_jobs.work_missing_at IS 'when an attempt last completed its tick although the command had caught a fencing error';
COMMENT ON COLUMN @extschema@.zk_jobs.call_failed_at IS 'when a call last failed before its attempt';
COMMENT ON COLUMN @extschema@.zk_jobs.lost_ticks IS 'recorded ticks that were missed or given up, and are not done';
COMMENT ON COLUMN @extschema@.zk_jobs.reopened_tick IS 'tick that zk_job_reopen has requested, until it is done or given up';

-- The new zk_jobs() takes the owner and the privileges of the old one. The list is copied in the
-- catalog, because GRANT would record the owner as the grantor of every privilege.
DO LANGUAGE plpgsql $$
DECLARE
	old_function CONSTANT regprocedure := '@extschema@.zk_jobs_1_15()';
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
		EXECUTE format('COMMENT ON FUNCTION %s IS %L', old_function, 'function of zklock 1.15; drop it when no object depends on it');
	ELSE
		EXECUTE format('DROP FUNCTION %s', old_function);
	END IF;
END $$;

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

-- The new routines, each with the routines that its level has in 1.15; see src/backend/admin/grants.c.
CREATE TEMPORARY TABLE zklock_new (routine, level) AS
	WITH levels (fence, monitor, operate) AS (VALUES (
		'{zk_fence_check, zk_fence_guard, zk_fence_once, zk_fence_once_last, zk_fence_require}'::text[],
		'{zk_locks, zk_session, zk_lock_stats, zk_lock_stats_total, zk_lock_queue, zk_lock_chain, zk_waits, zk_cluster_locks,
			zk_cluster_jobs, zk_jobs, zk_cluster_servers, zk_check, zk_job_runs}'::text[],
		'{zk_lock_break, zk_tick_reset, zk_fence_reset, zk_fence_once_reset, zk_stats_reset, zk_job_schedule,
			zk_job_unschedule, zk_job_pause, zk_job_resume, zk_job_skip, zk_job_add_tick, zk_job_set_retry}'::text[]))
	SELECT routine::regprocedure::oid, level FROM levels, LATERAL (VALUES
		('@extschema@.zk_fence_job(text, bigint, text)', fence),
		('@extschema@.zk_job_runs()', monitor),
		('@extschema@.zk_job_reopen(text, timestamptz)', monitor || operate)) n (routine, level);

DO LANGUAGE plpgsql $$
DECLARE
	new_routine oid;
	level text[];
	initial aclitem[];
	holder text;
BEGIN
	-- As in the install script, the new routines get nothing from PUBLIC's or the database's defaults.
	FOR new_routine, holder IN
		SELECT DISTINCT routine, role FROM pg_temp.zklock_privileges JOIN pg_temp.zklock_new USING (routine)
	LOOP
		EXECUTE format('REVOKE ALL ON ROUTINE %s FROM %s CASCADE', new_routine::regprocedure, holder);
	END LOOP;
	GRANT EXECUTE ON FUNCTION @extschema@.zk_job_runs() TO pg_monitor;

	-- A role that has a whole level gets its new routine. pg_dump omits the privileges that an extension's
	-- script has granted, because pg_init_privs records them. So that record is saved first and put back.
	FOR new_routine, level IN TABLE pg_temp.zklock_new
	LOOP
		SELECT coalesce(proacl, acldefault('f', proowner)) INTO STRICT initial FROM pg_proc WHERE oid = new_routine;
		EXECUTE format('REVOKE ALL ON ROUTINE %s FROM pg_monitor', new_routine::regprocedure);
		FOR holder IN
			SELECT role FROM pg_temp.zklock_privileges WHERE routine <> new_routine
			GROUP BY role HAVING array_agg(name) @> level
		LOOP
			EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', new_routine::regprocedure, holder);
		END LOOP;
		UPDATE pg_init_privs SET initprivs = initial WHERE (classoid, objoid) = ('pg_proc'::regclass::oid, new_routine);

		-- PostgreSQL 17 and later also record a dependency on each role in that list.
		DELETE FROM pg_shdepend d USING pg_proc p
		WHERE p.oid = new_routine AND d.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
			AND (d.classid, d.objid) = ('pg_proc'::regclass::oid, p.oid) AND d.deptype = 'i' AND d.refobjid <> p.proowner
			AND d.refobjid NOT IN (SELECT grantee FROM aclexplode(initial));
	END LOOP;
END $$;

DROP TABLE pg_temp.zklock_new;
DROP VIEW pg_temp.zklock_privileges;
