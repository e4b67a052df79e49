-- save_jobs.sql - copy the stored schedules into the table saved_jobs, for restore_jobs.sql.
--
-- A job can be missing because the coordinator has lost its data. If all are missing, the copy stays as
-- it is. If some are, the previous copy is kept as saved_jobs_before.

DO $$
DECLARE
	missing text;
BEGIN
	CREATE TABLE saved_jobs_new AS SELECT * FROM zk_jobs WHERE schedule IS NOT NULL;
	IF to_regclass('saved_jobs') IS NULL THEN
		CREATE TABLE saved_jobs (name text);
	END IF;
	missing := (SELECT string_agg(name, ', ' ORDER BY name) FROM saved_jobs WHERE name NOT IN (SELECT name FROM saved_jobs_new));
	IF missing IS NULL THEN
		DROP TABLE saved_jobs;
	ELSIF EXISTS (TABLE saved_jobs_new) THEN
		RAISE WARNING 'these jobs are no longer scheduled, and remain only in saved_jobs_before: %', missing;
		DROP TABLE IF EXISTS saved_jobs_before;
		ALTER TABLE saved_jobs RENAME TO saved_jobs_before;
	ELSE
		RAISE WARNING 'no job is scheduled, so saved_jobs is unchanged'
			USING HINT = 'Run restore_jobs.sql. If you have removed all jobs on purpose, drop that table.';
		DROP TABLE saved_jobs_new;
		RETURN;
	END IF;
	ALTER TABLE saved_jobs_new RENAME TO saved_jobs;
END $$;
