-- batch.sql - work in several transactions, which only one of several servers runs at a time.
--
--	psql -X -f batch.sql jobs
--
-- Exit status 0: the work is done, or was skipped because it is already running (reported on standard error).
-- Exit status 3: an error. After ZK001 (the lock was lost), the current step is not committed.
-- Exit status 2: the connection was lost, and the current step may have committed.
-- After 2 or 3, run it again. The lock is released when the connection ends.
--
-- Earlier steps stay committed after a failure, so each step must be safe to repeat. For that
-- reason the table "statement" has a key on account and day. That day comes from the clock, so a run after
-- midnight writes the next day's rows. A scheduled job avoids that; see "Late ticks" in doc/job-rules.md.

\set ON_ERROR_STOP on
\set QUIET on
\pset tuples_only on

-- \gset leaves the variable unset when the lock is taken
SELECT zk_lock_try_acquire('billing/batch') AS token \gset
\if :{?token}
\else
	\warn batch: another server is at it, skipped
	\quit
\endif

-- The lock was acquired in a separate statement, so the steps see what the previous holder has committed.
-- A holder that has lost the lock can still commit late. To exclude that, guard the tables, and let each step
-- call zk_fence_check before it reads; see doc/fencing.md.
-- Each step begins with zk_fencing_token, which fails on a connection that does not hold the lock.
BEGIN;
SELECT zk_fencing_token('billing/batch') AS token \gset
UPDATE account SET balance = balance + due, due = 0 WHERE due <> 0;
COMMIT;

BEGIN;
SELECT zk_fencing_token('billing/batch') AS token \gset
INSERT INTO statement SELECT id, current_date, balance, :token FROM account ON CONFLICT DO NOTHING;
COMMIT;

SELECT zk_lock_release('billing/batch') AS released \gset
\echo batch: done under token :token
