/* zklock: the update from 1.16 to 1.17. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.17'" to load this file. \quit

-- A superuser runs this script in a schema that can belong to another role.
SET LOCAL search_path = pg_catalog, pg_temp;

-- A server that still runs an older library does not find this function, and the update fails.
DO LANGUAGE plpgsql $$
BEGIN
	CREATE FUNCTION @extschema@.zk_library_1_17() RETURNS void AS 'MODULE_PATHNAME', 'zkl_library_1_17' LANGUAGE c;
EXCEPTION WHEN undefined_function THEN
	RAISE undefined_function USING MESSAGE = 'the loaded library of zklock is older than version 1.17',
		HINT = 'Restart the server, and repeat the update. If the server does not preload zklock, a new connection is enough.';
END $$;
DROP FUNCTION @extschema@.zk_library_1_17();

-- A job in mode "retry" now writes a row of zk_fence, which stops a subscription whose database lacks that table.
DO LANGUAGE plpgsql $$
DECLARE
	publications text := (SELECT string_agg(quote_ident(pubname), ', ' ORDER BY pubname)
		FROM pg_publication_tables p JOIN pg_extension e ON e.extname = 'zklock' JOIN pg_namespace n ON n.oid = e.extnamespace
		WHERE p.schemaname = n.nspname AND p.tablename = 'zk_fence');
BEGIN
	IF publications IS NOT NULL THEN
		RAISE WARNING 'table zk_fence is published, and each job in mode "retry" now writes to it'
			USING DETAIL = format('Replication stops at a subscriber that lacks the table. It is in these publications: %s.', publications),
				HINT = 'Create the extension zklock in each subscriber, in the same schema as here. That also resumes a subscription that has stopped.';
	END IF;
END $$;

CREATE FUNCTION @extschema@.zk_job_reopen(name text, first timestamptz, last timestamptz, again boolean DEFAULT false)
RETURNS bigint
AS 'MODULE_PATHNAME', 'zkl_job_reopen_range'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION @extschema@.zk_job_reopen(text, timestamptz, timestamptz, boolean) IS
'run the lost ticks of a range, the oldest first, or with again all its ticks; returns their number';

CREATE FUNCTION @extschema@.zk_job_dismiss(name text, first timestamptz, last timestamptz)
RETURNS bigint
AS 'MODULE_PATHNAME', 'zkl_job_dismiss'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION @extschema@.zk_job_dismiss(text, timestamptz, timestamptz) IS
'stop reporting the lost ticks of a range; returns their number';

COMMENT ON FUNCTION @extschema@.zk_job_skip(text, timestamptz) IS
'skip the open ticks of a job at or before a time; returns its next tick';

COMMENT ON COLUMN @extschema@.zk_jobs.skipped_to IS 'time up to which no tick is open';
COMMENT ON COLUMN @extschema@.zk_jobs.max_attempts IS 'failed attempts after which a tick is given up';
COMMENT ON COLUMN @extschema@.zk_jobs.missed_at IS 'when ticks were last found closed without a start; NULL if none of those is still lost';
COMMENT ON COLUMN @extschema@.zk_jobs.given_up_at IS 'when a tick last reached max_attempts, or was found closed and unfinished; NULL if none of those is still lost';
COMMENT ON COLUMN @extschema@.zk_jobs.lost_ticks IS 'past ticks that are neither done, open nor skipped';
COMMENT ON COLUMN @extschema@.zk_jobs.reopened_tick IS 'oldest of the ticks that zk_job_reopen has requested, until it is done or given up';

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
	new_routines CONSTANT regprocedure[] := ARRAY[
		'@extschema@.zk_job_reopen(text, timestamptz, timestamptz, boolean)',
		'@extschema@.zk_job_dismiss(text, timestamptz, timestamptz)'];

	-- The routines that the level "operate" has in 1.16; see src/backend/admin/grants.c.
	operate CONSTANT text[] := '{zk_locks, zk_session, zk_lock_stats, zk_lock_stats_total, zk_lock_queue, zk_lock_chain,
		zk_waits, zk_cluster_locks, zk_cluster_jobs, zk_jobs, zk_cluster_servers, zk_check, zk_job_runs,
		zk_lock_break, zk_tick_reset, zk_fence_reset, zk_fence_once_reset, zk_stats_reset, zk_job_schedule,
		zk_job_unschedule, zk_job_pause, zk_job_resume, zk_job_skip, zk_job_add_tick, zk_job_reopen, zk_job_set_retry}';
	new_routine oid;
	initial aclitem[];
	holder text;
BEGIN
	-- As in the install script, the new routines get nothing from PUBLIC's or the database's defaults.
	FOR new_routine, holder IN
		SELECT DISTINCT routine, role FROM pg_temp.zklock_privileges WHERE routine = ANY (new_routines::oid[])
	LOOP
		EXECUTE format('REVOKE ALL ON ROUTINE %s FROM %s CASCADE', new_routine::regprocedure, holder);
	END LOOP;

	-- A role that has the whole level gets them. pg_dump omits the privileges that an extension's
	-- script has granted, because pg_init_privs records them. So that record is saved first and put back.
	FOREACH new_routine IN ARRAY new_routines::oid[]
	LOOP
		SELECT coalesce(proacl, acldefault('f', proowner)) INTO STRICT initial FROM pg_proc WHERE oid = new_routine;
		FOR holder IN SELECT role FROM pg_temp.zklock_privileges GROUP BY role HAVING array_agg(name) @> operate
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

DROP VIEW pg_temp.zklock_privileges;
