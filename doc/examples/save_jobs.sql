-- save_jobs.sql - copy the stored schedules into the table saved_jobs, for restore_jobs.sql.
--
-- Do not run it after the coordinator has lost its data, because that would empty the copy.

BEGIN;
DROP TABLE IF EXISTS saved_jobs;
CREATE TABLE saved_jobs AS SELECT * FROM zk_jobs WHERE schedule IS NOT NULL;
COMMIT;
