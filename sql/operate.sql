-- Monitoring and privileges, and two more ways to check a token.
\set VERBOSITY terse

-- This server has a session with the coordinator, and is listed there.
SELECT lease_left > '0' AS has_lease FROM zk_session;
SELECT count(*) FROM zk_cluster_servers() c JOIN zk_session s ON c.session = s.session_id;
SELECT subject, status FROM zk_check() WHERE subject IN ('catalog', 'session');

-- Who holds a lock, on any server?
SELECT zk_stats_reset();
SELECT zk_lock_acquire('regress/report') AS token \gset
SELECT mode, holds, pid = pg_backend_pid() AS is_this_backend FROM zk_lock_queue('regress/report');
SELECT name, mode FROM zk_cluster_locks('regress/report');
SELECT deadlocks FROM zk_lock_stats_total();

-- What does the holder wait for? Here, for nothing.
SELECT zk_lock_chain(session, pid) IS NULL AS is_running FROM zk_lock_queue('regress/report');
SELECT count(*) FROM zk_waits() WHERE pid = pg_backend_pid();

-- A trigger that computes the name of its resource calls zk_fence_require.
SELECT zk_fence_require('regress/' || 'report');
SELECT zk_fence_require('regress/' || 'other');

-- Through postgres_fdw, zk_fence_present inserts the token into the other database's zk_fence_remote.
-- Its first argument must be a foreign table for that view.
SELECT zk_fence_present('zk_fence_remote', 'regress/report');
INSERT INTO zk_fence_remote (resource, token) VALUES ('regress/report', :token);
SELECT token = :token AS is_the_mark FROM zk_fence WHERE resource = 'regress/report';
SELECT zk_lock_release('regress/report');
DELETE FROM zk_fence WHERE resource = 'regress/report';

-- Privileges are granted by level.
CREATE ROLE regress_zklock_app;
SELECT zk_grant('regress_zklock_app', 'transaction');
SET ROLE regress_zklock_app;
SELECT zk_xact_lock_acquire('regress/report') > 0 AS is_acquired;
SELECT zk_lock_acquire('regress/report');
RESET ROLE;
SELECT zk_revoke('regress_zklock_app', 'transaction');
DROP ROLE regress_zklock_app;
