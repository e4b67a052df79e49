/* zklock: the update from 1.2 to 1.3. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.3'" to load this file. \quit

-- A superuser runs this script in a schema that can belong to another role. The search path
-- therefore excludes that schema, and the extension's objects are named with @extschema@. Otherwise
-- the new objects have the text that they have in zklock.sql.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A server that still runs the library of 1.2 does not find these functions, and the update fails.
CREATE FUNCTION @extschema@.zk_job_add_tick(name text)
RETURNS timestamptz
AS 'MODULE_PATHNAME', 'zkl_job_add_tick'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION @extschema@.zk_job_add_tick(text) IS
'let the next caller run a job once more, unless a tick is open; returns the tick';

CREATE FUNCTION @extschema@.zk_job_set_retry(name text, retry_delay interval DEFAULT NULL, max_attempts integer DEFAULT NULL)
RETURNS void
AS 'MODULE_PATHNAME', 'zkl_job_set_retry'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION @extschema@.zk_job_set_retry(text, interval, integer) IS
'set the time between the attempts at a tick of a job, and their number; NULL means none';

--
-- zk_jobs() gets more columns. PostgreSQL cannot change the result type of a function, so the old
-- one is renamed here, and dropped after the view has moved to the new one.
--

ALTER FUNCTION @extschema@.zk_jobs() RENAME TO zk_jobs_1_2;

CREATE FUNCTION @extschema@.zk_jobs(
	OUT name text, OUT state text, OUT last_tick timestamptz, OUT next_tick timestamptz,
	OUT running_tick timestamptz, OUT last_caller text, OUT last_started_at timestamptz, OUT last_duration interval,
	OUT failures integer, OUT last_error text, OUT last_error_at timestamptz, OUT schedule text,
	OUT time_zone text, OUT mode text, OUT max_delay interval, OUT timeout interval,
	OUT first_at timestamptz, OUT skipped_to timestamptz, OUT retry_delay interval, OUT max_attempts integer)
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

COMMENT ON COLUMN @extschema@.zk_jobs.last_error IS 'caller, SQLSTATE and message of the latest error, or another reason why ticks do not run; a success does not clear an error';
COMMENT ON COLUMN @extschema@.zk_jobs.last_error_at IS 'time of that error; for an attempt that ended without a report, its start; NULL if last_error describes a current condition';
COMMENT ON COLUMN @extschema@.zk_jobs.retry_delay IS 'time from a failure to the next attempt at that tick';
COMMENT ON COLUMN @extschema@.zk_jobs.max_attempts IS 'failed attempts after which a tick is skipped';

--
-- Privileges.
--

CREATE TEMPORARY TABLE zklock_new (routine) AS VALUES
	('@extschema@.zk_job_add_tick(text)'::regprocedure::oid),
	('@extschema@.zk_job_set_retry(text, interval, integer)'::regprocedure::oid),
	('@extschema@.zk_jobs()'::regprocedure::oid);

-- Each privilege on a member of the extension. The owner's are left out.
CREATE TEMPORARY VIEW zklock_privileges AS
	SELECT o.*, a.privilege_type, CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
	FROM pg_depend d
		JOIN pg_extension e ON d.refclassid = e.tableoid AND d.refobjid = e.oid
		JOIN (SELECT tableoid, oid, relname::text, relowner, relacl FROM pg_class
			UNION ALL
			SELECT tableoid, oid, proname::text, proowner, coalesce(proacl, acldefault('f', proowner))
			FROM pg_proc) o (classid, objid, name, owner, acl) USING (classid, objid)
		CROSS JOIN LATERAL aclexplode(o.acl) a
	WHERE d.deptype = 'e' AND e.extname = 'zklock' AND a.grantee <> o.owner;

-- As in the install script, the new functions get nothing from PUBLIC's or the database's defaults.
DO LANGUAGE plpgsql $$
DECLARE
	command text;
BEGIN
	FOR command IN
		SELECT DISTINCT format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', objid::regprocedure, role)
		FROM pg_temp.zklock_privileges JOIN pg_temp.zklock_new ON (classid, objid) = ('pg_proc'::regclass::oid, routine)
	LOOP
		EXECUTE command;
	END LOOP;
END $$;

GRANT EXECUTE ON FUNCTION @extschema@.zk_jobs() TO pg_monitor;

-- A role that has the whole level "operate" of 1.2 gets its new functions; see
-- src/backend/admin/grants.c. pg_dump omits privileges that an extension's script has granted, because
-- pg_init_privs records them. No command corrects that record, so it is saved first and put back.
DO LANGUAGE plpgsql $$
DECLARE
	operate_level CONSTANT text[] := '{zk_locks, zk_session, zk_lock_stats, zk_lock_stats_total, zk_lock_queue,
		zk_lock_chain, zk_waits, zk_cluster_locks, zk_cluster_jobs, zk_jobs_1_2, zk_schedule_ticks, SELECT zk_locks,
		SELECT zk_session, SELECT zk_lock_stats, SELECT zk_lock_blockers, SELECT zk_fence_remote, SELECT zk_jobs,
		zk_lock_break, zk_tick_reset, zk_fence_reset, zk_fence_once_reset, zk_stats_reset, SELECT zk_fence,
		zk_job_schedule, zk_job_unschedule, zk_job_pause, zk_job_resume, zk_job_skip}';
	grantee text;
BEGIN
	CREATE TEMPORARY TABLE zklock_initial AS
		SELECT objoid, initprivs FROM pg_init_privs JOIN pg_temp.zklock_new ON (classoid, objoid) = ('pg_proc'::regclass::oid, routine);
	FOR grantee IN
		SELECT role FROM pg_temp.zklock_privileges GROUP BY role
		HAVING array_agg(concat_ws(' ', nullif(privilege_type, 'EXECUTE'), name)) @> operate_level
	LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s, %s TO %s', '@extschema@.zk_job_add_tick(text)',
			'@extschema@.zk_job_set_retry(text, interval, integer)', grantee);
	END LOOP;
END $$;

UPDATE pg_init_privs i SET initprivs = s.initprivs FROM pg_temp.zklock_initial s
WHERE (i.classoid, i.objoid, i.objsubid) = ('pg_proc'::regclass::oid, s.objoid, 0);

-- PostgreSQL 17 and later also record a dependency on each role in that list.
DELETE FROM pg_shdepend d USING pg_temp.zklock_new n JOIN pg_proc p ON p.oid = n.routine
WHERE d.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
	AND (d.classid, d.objid, d.objsubid) = ('pg_proc'::regclass::oid, p.oid, 0) AND d.deptype = 'i' AND d.refobjid <> p.proowner;

-- The new zk_jobs() takes the owner and the privileges of the old one. The list is copied in the
-- catalog, because GRANT would record the owner as the grantor of every privilege.
DO LANGUAGE plpgsql $$
DECLARE
	old_function CONSTANT regprocedure := '@extschema@.zk_jobs_1_2()';
	new_function CONSTANT regprocedure := '@extschema@.zk_jobs()';
BEGIN
	EXECUTE format('ALTER FUNCTION %s OWNER TO %s', new_function, (SELECT proowner::regrole FROM pg_proc WHERE oid = old_function::oid));
	UPDATE pg_proc SET proacl = (SELECT proacl FROM pg_proc WHERE oid = old_function::oid) WHERE oid = new_function::oid;
	UPDATE pg_init_privs i SET initprivs = o.initprivs FROM pg_init_privs o
	WHERE (i.classoid, i.objoid) = ('pg_proc'::regclass::oid, new_function::oid)
		AND (o.classoid, o.objoid) = ('pg_proc'::regclass::oid, old_function::oid);
	INSERT INTO pg_shdepend
		SELECT dbid, classid, new_function::oid, objsubid, refclassid, refobjid, deptype FROM pg_shdepend
		WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
			AND (classid, objid) = ('pg_proc'::regclass::oid, old_function::oid) AND deptype = 'a';

	-- An old function that is still needed leaves the extension, so that pg_dump includes it.
	IF EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid) = ('pg_proc'::regclass::oid, old_function::oid)) THEN
		EXECUTE format('ALTER EXTENSION zklock DROP FUNCTION %s', old_function);
		EXECUTE format('ALTER FUNCTION %s DEPENDS ON EXTENSION zklock', old_function);
		EXECUTE format('COMMENT ON FUNCTION %s IS %L', old_function, 'function of zklock 1.2; drop it when no object depends on it');
	ELSE
		EXECUTE format('DROP FUNCTION %s', old_function);
	END IF;
END $$;

DROP TABLE pg_temp.zklock_initial, pg_temp.zklock_new;
DROP VIEW pg_temp.zklock_privileges;

-- The functions name their library without "$libdir/", so that dynamic_library_path applies. pg_upgrade
-- loads that name, and otherwise fails if zklock is outside the server's directories. The catalog is
-- updated directly, because that changes nothing else and also reaches the functions that an update
-- has left outside the extension.
UPDATE pg_proc SET probin = 'MODULE_PATHNAME' WHERE probin = '$libdir/zklock';
