-- restore_jobs.sql - store the schedules again that save_jobs.sql has copied. It needs the level "operate".
--
-- Run it while no server calls the jobs. With pg_cron, disable their entries on each server with
-- cron.alter_job(jobid, active => false). zk_job_pause does not suffice, because this file replaces the pause.
--
-- In mode "target", the skip can warn of ticks that are done, and last_tick is null until the next call.

SELECT zk_job_unschedule(name) FROM saved_jobs;
SELECT zk_job_schedule(name, schedule, time_zone, mode, max_delay, timeout, first_at) FROM saved_jobs;
SELECT zk_job_skip(name, greatest(last_tick, skipped_to, '-infinity')) FROM saved_jobs;
SELECT zk_job_pause(name) FROM saved_jobs WHERE state = 'paused';
-- to_jsonb also accepts a saved table that lacks these two columns.
SELECT zk_job_set_retry(name, (j ->> 'retry_delay')::interval, (j ->> 'max_attempts')::integer)
FROM saved_jobs s, to_jsonb(s) j;
