-- follow_jobs.sql - keep the entries of pg_cron on all servers equal to a table in the target.
--
-- It continues doc/scheduled-jobs.md, and replaces the entry of each job in step 4 there. It serves only remote jobs.
-- For a local job, the table would let the target run code on each server.
--
-- In the target, create the table. Whoever can change it chooses what the servers run as teller, under any job's
-- name. pg_cron 1.4 keeps only 63 bytes of an entry's name.
--
--   CREATE TABLE job (name text PRIMARY KEY CHECK (octet_length('bank/' || name) <= 63), command text NOT NULL);
--   GRANT SELECT ON job TO teller;
--   INSERT INTO job VALUES ('billing', 'CALL bill($1)');
--
-- On each primary, the database of pg_cron, here postgres, needs the extension zklock and step 2 of that page. Then
-- run this file there as a superuser:
--
--   psql -f follow_jobs.sql postgres
--
-- A new job then needs its zk_job_schedule and its row, each once. The servers follow a change of the table within a
-- minute. While they cannot read it, they keep their entries, and cron.job_run_details has the error. To retire a job,
-- delete its row instead of its entries.

\set ON_ERROR_STOP on

GRANT USAGE ON SCHEMA cron TO runner;

-- Manages the caller's entries whose names begin with that of the foreign server and a slash.
CREATE OR REPLACE PROCEDURE follow_jobs(server text) LANGUAGE sql AS $$
    SELECT CASE WHEN wanted.command IS NULL THEN cron.unschedule(entry.jobid)
        ELSE cron.schedule(jobname, '* * * * *', wanted.command) IS NOT NULL END
    FROM (SELECT server || '/' || name AS jobname,
            format('CALL zk_job_run_remote(%L, %L, %L)', name, command, server) AS command
        FROM dblink(server, 'SELECT name, command FROM job') AS job (name text, command text)) AS wanted
    FULL JOIN (SELECT jobid, jobname::text, command FROM cron.job
        WHERE username = current_user AND starts_with(jobname, server || '/')) AS entry USING (jobname)
    WHERE wanted.command IS DISTINCT FROM entry.command
$$;

SELECT cron.schedule_in_database('follow bank', '* * * * *', $$CALL follow_jobs('bank')$$, current_database(), 'runner');
