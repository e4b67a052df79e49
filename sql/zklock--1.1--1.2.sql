/* zklock: the update from 1.1 to 1.2. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.2'" to load this file. \quit

-- The new objects have the text that they have in zklock.sql.

--
-- Jobs with a stored schedule. The coordinator keeps it, so no change is transactional.
--

CREATE FUNCTION zk_job_schedule(name text, schedule text, time_zone text DEFAULT 'UTC', mode text DEFAULT 'retry',
	max_delay interval DEFAULT NULL, timeout interval DEFAULT NULL, first_at timestamptz DEFAULT NULL)
RETURNS timestamptz
AS 'MODULE_PATHNAME', 'zkl_job_schedule'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION zk_job_schedule(text, text, text, text, interval, interval, timestamptz) IS
'store or change the schedule of a job for all servers; returns its next tick';

CREATE FUNCTION zk_job_unschedule(name text)
RETURNS boolean
AS 'MODULE_PATHNAME', 'zkl_job_unschedule'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION zk_job_unschedule(text) IS
'remove a job from zk_jobs, but keep its progress; returns false if it had no schedule';

CREATE FUNCTION zk_job_pause(name text)
RETURNS boolean
AS 'MODULE_PATHNAME', 'zkl_job_pause'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION zk_job_pause(text) IS
'keep further ticks of a job from starting; returns false if it was paused already';

CREATE FUNCTION zk_job_resume(name text)
RETURNS boolean
AS 'MODULE_PATHNAME', 'zkl_job_resume'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION zk_job_resume(text) IS
'end the pause of a job; returns false if it was not paused';

CREATE FUNCTION zk_job_skip(name text, up_to timestamptz)
RETURNS timestamptz
AS 'MODULE_PATHNAME', 'zkl_job_skip'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION zk_job_skip(text, timestamptz) IS
'give up the ticks of a job at or before a time; returns its next tick';

CREATE PROCEDURE zk_job_run_due(name text, command text, target regclass DEFAULT NULL,
	INOUT outcome text DEFAULT NULL, INOUT tick timestamptz DEFAULT NULL)
AS 'MODULE_PATHNAME', 'zkl_job_run_due'
LANGUAGE C;

COMMENT ON PROCEDURE zk_job_run_due(text, text, regclass, text, timestamptz) IS
'like zk_job_run, but with the stored schedule; the outcome is done, not due, busy, too late, paused or standby';

CREATE FUNCTION zk_job_begin(name text, caller text DEFAULT NULL, OUT outcome text, OUT tick timestamptz, OUT token bigint)
RETURNS record
AS 'MODULE_PATHNAME', 'zkl_job_begin'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION zk_job_begin(text, text) IS
'begin an open tick of a job for a client program; with the outcome started, the backend holds the lock and the tick';

CREATE FUNCTION zk_job_end(name text, error text DEFAULT NULL)
RETURNS void
AS 'MODULE_PATHNAME', 'zkl_job_end'
LANGUAGE C VOLATILE PARALLEL UNSAFE COST 10000;

COMMENT ON FUNCTION zk_job_end(text, text) IS
'record the tick of zk_job_begin as done, or the attempt as failed, and release the lock';

CREATE FUNCTION zk_schedule_ticks(schedule text, time_zone text, after timestamptz, count integer)
RETURNS SETOF timestamptz
AS 'MODULE_PATHNAME', 'zkl_schedule_ticks'
LANGUAGE C STABLE PARALLEL SAFE ROWS 10;

COMMENT ON FUNCTION zk_schedule_ticks(text, text, timestamptz, integer) IS
'the first ticks of a schedule after a time';

CREATE FUNCTION zk_jobs(
	OUT name text, OUT state text, OUT last_tick timestamptz, OUT next_tick timestamptz,
	OUT running_tick timestamptz, OUT last_caller text, OUT last_started_at timestamptz, OUT last_duration interval,
	OUT failures integer, OUT last_error text, OUT last_error_at timestamptz, OUT schedule text,
	OUT time_zone text, OUT mode text, OUT max_delay interval, OUT timeout interval,
	OUT first_at timestamptz, OUT skipped_to timestamptz)
RETURNS SETOF record
AS 'MODULE_PATHNAME', 'zkl_jobs_view'
LANGUAGE C VOLATILE PARALLEL RESTRICTED COST 10000 ROWS 100;

COMMENT ON FUNCTION zk_jobs() IS
'jobs of all servers; see the view of the same name';

CREATE VIEW zk_jobs AS SELECT * FROM @extschema@.zk_jobs();

COMMENT ON VIEW zk_jobs IS 'jobs of all servers, with their schedule, state and latest attempt; read from the coordinator';
COMMENT ON COLUMN zk_jobs.name IS 'name of the job and of its lock';
COMMENT ON COLUMN zk_jobs.state IS 'paused, failing, overdue, running or idle; NULL without a stored schedule';
COMMENT ON COLUMN zk_jobs.last_tick IS 'latest finished tick, as of the last call that ran or checked the job';
COMMENT ON COLUMN zk_jobs.next_tick IS 'tick that starts next; it is in the past if it is open';
COMMENT ON COLUMN zk_jobs.running_tick IS 'tick of the attempt that holds the lock';
COMMENT ON COLUMN zk_jobs.last_caller IS 'server or client of the latest attempt';
COMMENT ON COLUMN zk_jobs.last_started_at IS 'start of the latest attempt';
COMMENT ON COLUMN zk_jobs.last_duration IS 'duration of the latest attempt; NULL until it reports its end';
COMMENT ON COLUMN zk_jobs.failures IS 'failed attempts since the last success or skip';
COMMENT ON COLUMN zk_jobs.last_error IS 'caller, SQLSTATE and message of the latest failure; a success does not clear it';
COMMENT ON COLUMN zk_jobs.last_error_at IS 'time of that failure';
COMMENT ON COLUMN zk_jobs.schedule IS 'cron expression, macro or interval';
COMMENT ON COLUMN zk_jobs.time_zone IS 'time zone of the schedule';
COMMENT ON COLUMN zk_jobs.mode IS 'target, retry or no retry';
COMMENT ON COLUMN zk_jobs.max_delay IS 'how long a tick stays open; NULL if it does so until the next one';
COMMENT ON COLUMN zk_jobs.timeout IS 'time limit of one attempt';
COMMENT ON COLUMN zk_jobs.first_at IS 'time before which the schedule has no tick';
COMMENT ON COLUMN zk_jobs.skipped_to IS 'time up to which ticks are given up';

--
-- Privileges. A superuser runs this script in a schema that can belong to another role, so the
-- search path now excludes that schema.
--
SET LOCAL search_path = pg_catalog, pg_temp;

-- Each privilege on a member of the extension. The owner's are left out.
CREATE TEMPORARY VIEW zklock_privileges AS
	SELECT o.*, a.grantee, a.privilege_type,
		CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
	FROM pg_depend d
		JOIN pg_extension e ON d.refclassid = e.tableoid AND d.refobjid = e.oid
		JOIN (SELECT tableoid, oid, relname::text, 'TABLE ' || oid::regclass::text, relowner, relacl FROM pg_class
			UNION ALL
			SELECT tableoid, oid, proname::text, 'ROUTINE ' || oid::regprocedure::text, proowner,
				coalesce(proacl, acldefault('f', proowner))
			FROM pg_proc) o (classid, objid, name, object, owner, acl) USING (classid, objid)
		CROSS JOIN LATERAL aclexplode(o.acl) a
	WHERE d.deptype = 'e' AND e.extname = 'zklock' AND a.grantee <> o.owner;

-- The new objects, and the levels that have them; see src/backend/admin/grants.c.
CREATE TEMPORARY TABLE zklock_new (name, privilege, levels) AS VALUES
	('zk_job_run_due', 'EXECUTE ON ROUTINE @extschema@.zk_job_run_due(text, text, regclass, text, timestamptz)', '{job}'::text[]),
	('zk_job_begin', 'EXECUTE ON ROUTINE @extschema@.zk_job_begin(text, text)', '{job}'),
	('zk_job_end', 'EXECUTE ON ROUTINE @extschema@.zk_job_end(text, text)', '{job}'),
	('zk_schedule_ticks', 'EXECUTE ON ROUTINE @extschema@.zk_schedule_ticks(text, text, timestamptz, integer)', '{transaction, fence, monitor}'),
	('zk_jobs', 'EXECUTE ON ROUTINE @extschema@.zk_jobs()', '{monitor}'),
	('zk_jobs', 'SELECT ON TABLE @extschema@.zk_jobs', '{monitor}'),
	('zk_job_schedule', 'EXECUTE ON ROUTINE @extschema@.zk_job_schedule(text, text, text, text, interval, interval, timestamptz)', '{operate}'),
	('zk_job_unschedule', 'EXECUTE ON ROUTINE @extschema@.zk_job_unschedule(text)', '{operate}'),
	('zk_job_pause', 'EXECUTE ON ROUTINE @extschema@.zk_job_pause(text)', '{operate}'),
	('zk_job_resume', 'EXECUTE ON ROUTINE @extschema@.zk_job_resume(text)', '{operate}'),
	('zk_job_skip', 'EXECUTE ON ROUTINE @extschema@.zk_job_skip(text, timestamptz)', '{operate}');

-- As in the install script, they get nothing from PUBLIC's or the database's defaults.
DO LANGUAGE plpgsql $$
DECLARE
	command text;
BEGIN
	FOR command IN
		SELECT DISTINCT format('REVOKE ALL ON %s FROM %s CASCADE', object, role)
		FROM pg_temp.zklock_privileges JOIN pg_temp.zklock_new USING (name)
	LOOP
		EXECUTE command;
	END LOOP;
END $$;

GRANT SELECT ON @extschema@.zk_jobs TO pg_monitor;
GRANT EXECUTE ON FUNCTION @extschema@.zk_jobs(), @extschema@.zk_schedule_ticks(text, text, timestamptz, integer) TO pg_monitor;

-- A role that has a whole level of 1.1 gets the new objects of that level. pg_dump omits
-- privileges that an extension's script has granted, because pg_init_privs records them. No
-- command corrects that record, so it is saved first and put back afterwards.
DO LANGUAGE plpgsql $$
DECLARE
	transaction_level CONSTANT text[] := '{zk_xact_lock_acquire, zk_xact_lock_try_acquire, zk_xact_locks_acquire,
		zk_xact_locks_try_acquire, zk_fencing_token, zk_lock_is_held}';
	job_level CONSTANT text[] := transaction_level || '{zk_lock_acquire, zk_lock_try_acquire, zk_lock_wait,
		zk_locks_acquire, zk_locks_try_acquire, zk_lock_release, zk_lock_release_all, zk_semaphore_acquire,
		zk_semaphore_try_acquire, zk_semaphore_wait, zk_semaphore_release, zk_tick_claim, zk_tick_done,
		zk_tick_last, zk_job_run, zk_fence_present}'::text[];
	fence_level CONSTANT text[] := '{zk_fence_check, zk_fence_guard, zk_fence_once, zk_fence_once_last,
		INSERT zk_fence_remote, SELECT zk_fence_remote}';
	monitor_level CONSTANT text[] := '{zk_locks, zk_session, zk_lock_stats, zk_lock_stats_total, zk_lock_queue,
		zk_lock_chain, zk_waits, zk_cluster_locks, zk_cluster_jobs, SELECT zk_locks, SELECT zk_session,
		SELECT zk_lock_stats, SELECT zk_lock_blockers, SELECT zk_fence_remote}';
	operate_level CONSTANT text[] := monitor_level || '{zk_lock_break, zk_tick_reset, zk_fence_reset,
		zk_fence_once_reset, zk_stats_reset, SELECT zk_fence}'::text[];
	command text;
BEGIN
	CREATE TEMPORARY TABLE zklock_initial AS SELECT * FROM pg_init_privs;
	FOR command IN
		SELECT DISTINCT format('GRANT %s TO %s', n.privilege, r.role)
		FROM (SELECT role, array_agg(concat_ws(' ', nullif(privilege_type, 'EXECUTE'), name)) AS has
				FROM pg_temp.zklock_privileges GROUP BY role) r
			JOIN (VALUES ('transaction', transaction_level), ('job', job_level), ('fence', fence_level),
				('monitor', monitor_level), ('operate', operate_level)) l (level, needs) ON r.has @> l.needs
			JOIN pg_temp.zklock_new n ON l.level = ANY (n.levels)
	LOOP
		EXECUTE command;
	END LOOP;
END $$;

WITH granted AS (
	SELECT DISTINCT classid, objid, owner FROM pg_temp.zklock_privileges JOIN pg_temp.zklock_new USING (name)
), corrected AS (
	UPDATE pg_init_privs i SET initprivs = s.initprivs FROM granted g, pg_temp.zklock_initial s
	WHERE (i.classoid, i.objoid, i.objsubid) = (g.classid, g.objid, 0)
		AND (s.classoid, s.objoid, s.objsubid) = (g.classid, g.objid, 0)
)
-- PostgreSQL 17 and later also record a dependency on each role in that list.
DELETE FROM pg_shdepend d USING granted g
WHERE d.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
	AND d.classid = g.classid AND d.objid = g.objid AND d.objsubid = 0
	AND d.deptype = 'i' AND d.refobjid <> g.owner;

DROP TABLE pg_temp.zklock_initial, pg_temp.zklock_new;
DROP VIEW pg_temp.zklock_privileges;
