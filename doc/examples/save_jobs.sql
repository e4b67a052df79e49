-- save_jobs.sql - copy the stored schedules into the table saved_jobs, for restore_jobs.sql.
--
-- A job that is no longer scheduled keeps its row, because the coordinator may have lost it.
-- After zk_job_unschedule, delete that row yourself.

DO $$
DECLARE
	missing text;
BEGIN
	CREATE TABLE saved_jobs_new AS SELECT * FROM zk_jobs WHERE schedule IS NOT NULL;
	IF to_regclass('saved_jobs') IS NOT NULL THEN
		WITH kept AS (
			INSERT INTO saved_jobs_new SELECT * FROM saved_jobs WHERE name NOT IN (SELECT name FROM saved_jobs_new) RETURNING name)
		SELECT string_agg(name, ', ' ORDER BY name) INTO missing FROM kept;
		DROP TABLE saved_jobs;
	END IF;
	ALTER TABLE saved_jobs_new RENAME TO saved_jobs;
	IF missing IS NOT NULL THEN
		RAISE WARNING 'saved_jobs keeps jobs that are not scheduled: %', missing
			USING HINT = 'Run restore_jobs.sql. If you have removed them on purpose, delete their rows.';
	END IF;
END $$;
