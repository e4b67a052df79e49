-- monitoring.sql - more queries for doc/monitoring.md. Each needs only membership in pg_monitor.
--
-- All but the last one read this server's shared memory, and return even if the coordinator is unreachable.

-- Long-held locks. The usual cause is an idle holder.
SELECT name, pid, username, application, scope, now() - acquired_at AS held_for
FROM zk_locks
WHERE state IN ('held', 'lapsed') AND acquired_at < now() - interval '1 hour'
ORDER BY acquired_at;

-- Idle holders. Those of other roles appear only with pg_read_all_stats, which pg_monitor includes and
-- zklock's levels do not.
SELECT l.name, l.pid, a.state, now() - a.state_change AS idle_for, a.query
FROM zk_locks l JOIN pg_stat_activity a USING (pid)
WHERE l.state = 'held' AND a.state LIKE 'idle%' AND a.state_change < now() - interval '10 minutes';

-- Failure rates. These are counters.
SELECT expiries, lapses, connects, lease_replacements, heartbeats, heartbeat_failures,
       round(100.0 * heartbeat_failures / greatest(heartbeats + heartbeat_failures, 1), 3) AS failed_percent
FROM zk_session;

-- Usage of limits. Lock requests fail at 100 % of any of these, or earlier at a role's limit. See
-- "54000 or 53400" in doc/troubleshooting.md.
SELECT locks_used, max_locks,
       round(100.0 * node_bytes / node_bytes_limit, 1) AS node_percent,
       round(100.0 * watch_bytes / watch_bytes_limit, 1) AS watch_percent
FROM zk_session;

-- Last ticks. Run this in the target of a job that has no stored schedule.
SELECT resource AS job, tick AS last_tick, now() - tick AS age
FROM zk_fence_remote
WHERE tick IS NOT NULL;
