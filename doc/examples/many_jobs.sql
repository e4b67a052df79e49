-- many_jobs.sql - three separate recipes for many scheduled jobs.
--
-- The first two let one scheduler entry call all jobs of a table my_jobs (name text, command text). A
-- loop in PL/pgSQL cannot catch a job's error (25001), but these statements continue after one. They
-- report success anyway, so alert on zk_jobs.

-- In psql:
SELECT format('CALL zk_job_run_due(%L, %L)', name, command) FROM my_jobs \gexec

-- In pg_cron, with dblink and a foreign server "self" for the same database:
SELECT * FROM my_jobs,
	dblink('self', format('CALL zk_job_run_due(%L, %L)', name, command), false) r (outcome text, tick timestamptz);

-- To spread many jobs over an hour, derive a fixed minute from each name:
SELECT zk_job_schedule('report', get_byte(sha256('report'), 0) % 60 || ' 2 * * *');
