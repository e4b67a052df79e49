-- Scheduled jobs, on one server. The tests in test/t/jobs have several servers, and faults.
SET timezone = 'UTC';
SET datestyle = 'ISO';
SET intervalstyle = 'postgres';
\set VERBOSITY terse
CREATE TABLE invoice (tick timestamptz);

-- Preview a schedule. "$" is the last day of the month.
SELECT zk_schedule_ticks('0 2 $ * *', 'Europe/Berlin', '2028-01-01', 3);

-- Store a schedule. Its next tick is in the future, so nothing is due.
SELECT zk_job_schedule('regress/billing', '0 2 29 2 *') > now() AS is_in_future;
SELECT zk_job_set_retry('regress/billing', max_attempts => 3);
SELECT name, schedule, time_zone, mode, max_attempts FROM zk_jobs WHERE name = 'regress/billing';
CALL zk_job_run_due('regress/billing', 'INSERT INTO invoice VALUES ($1)');

-- An operator adds a tick. It does not run while the job is paused.
SELECT zk_job_add_tick('regress/billing') AS added \gset
SELECT zk_job_pause('regress/billing');
CALL zk_job_run_due('regress/billing', 'INSERT INTO invoice VALUES ($1)') \gset
SELECT :'outcome' AS outcome;
SELECT zk_job_resume('regress/billing');

-- The tick runs once, however often the job is called.
CALL zk_job_run_due('regress/billing', 'INSERT INTO invoice VALUES ($1); SELECT zk_job_progress(1)') \gset
SELECT :'outcome' AS outcome;
CALL zk_job_run_due('regress/billing', 'INSERT INTO invoice VALUES ($1)');
SELECT count(*), bool_and(tick = :'added') AS is_the_added_tick FROM invoice;
SELECT outcome, rows_done FROM zk_job_runs('regress/billing');
SELECT name, last_tick = :'added' AS is_the_added_tick FROM zk_cluster_jobs('regress/billing');

-- A client program runs a tick between zk_job_begin and zk_job_end. Its first attempt fails.
SELECT zk_job_schedule('regress/backup', '0 2 29 2 *') > now() AS is_in_future;
SELECT zk_job_add_tick('regress/backup') IS NOT NULL AS is_added;
SELECT outcome FROM zk_job_begin('regress/backup', 'host1');
SELECT zk_job_end('regress/backup', 'disk full');
SELECT outcome FROM zk_job_begin('regress/backup', 'host2');
SELECT zk_job_end('regress/backup');
SELECT outcome, error FROM zk_job_runs('regress/backup');

-- Only a tick that was missed or given up can be reopened. This job has none.
SELECT zk_job_reopen('regress/backup', '2024-02-29 02:00');
SELECT zk_job_dismiss('regress/backup', '-infinity', 'infinity');

-- A skip passes the ticks until a time, and returns the next one.
SELECT zk_job_skip('regress/backup', now()) > now() AS is_in_future;

-- zk_job_run, which had its schedule in the call, only says what to call instead.
\set VERBOSITY sqlstate
CALL zk_job_run('regress/old', 'SELECT', '1 day', '2020-01-01', 'UTC');
\set VERBOSITY terse

-- zk_job_run_remote runs the command in the database of a foreign server, which must exist.
CALL zk_job_run_remote('regress/settle', 'CALL settle_day($1)', server => 'bank');

-- It records its attempts there with zk_fence_job.
SELECT process, finished FROM zk_fence_job('regress/settle', zk_xact_lock_acquire('regress/settle'), 'enter');

-- The coordinator keeps a job until its schedule and its tick record are removed.
SELECT zk_job_unschedule(name), zk_tick_reset(name) FROM unnest('{regress/billing,regress/backup}'::text[]) name;
DROP TABLE invoice;
