# The queries of the exporter's file of 1.15 that search last_error. Users may still have them.

zklock_job:
  query: |
    SELECT name, state, 1 AS info, (last_error LIKE '%missed, the first at%' IS TRUE)::int AS missed
    FROM zk_jobs WHERE state IS NOT NULL
      AND (SELECT state = 'connected' AND lease_left > '0' AND now() - last_heartbeat < session_timeout / 4 + '1 s'
           FROM zk_session)
  metrics:
    - name: {usage: LABEL, description: "Name of the job"}
    - state: {usage: LABEL, description: "paused, failing, overdue, running, idle"}
    - info: {usage: GAUGE, description: "1 for the current state"}
    - missed: {usage: GAUGE, description: "1 for a day after an attempt has passed ticks that never ran"}
  master: true
  tags: [cluster]
  timeout: 25

zklock_job_error:
  query: |
    SELECT name, extract(epoch FROM now() - last_error_at) AS age_seconds,
           (last_error LIKE '%the target lacks the finished tick%')::int AS target_behind,
           (last_error LIKE '%work may be missing%')::int AS work_missing,
           CASE WHEN failed_once AND running_tick IS NULL THEN (
               SELECT extract(epoch FROM delay) FROM zk_schedule_ticks(schedule, time_zone, next_tick - interval '1 s', 2) t
               HAVING last_error_at + delay < next_tick + coalesce(max_delay, max(t) - min(t)))
           END AS retry_delay_seconds,
           (failed_once AND running_tick IS NOT NULL
            AND (next_tick > now() OR last_started_at > now() - interval '10 minutes'))::int AS retry_running
    FROM zk_jobs, LATERAL (
        SELECT state = 'failing' AND failures = 1 AND mode <> 'no retry'
               AND coalesce(running_tick, next_tick) <= last_error_at AS failed_once,
               coalesce(retry_delay, '0') AS delay) retry
    WHERE last_error_at <= now() + interval '1 minute' AND state IS DISTINCT FROM 'paused'
      AND (SELECT state = 'connected' AND lease_left > '0' AND now() - last_heartbeat < session_timeout / 4 + '1 s'
           FROM zk_session)
  metrics:
    - name: {usage: LABEL, description: "Name of the job"}
    - age_seconds: {usage: GAUGE, description: "Age of zk_jobs.last_error"}
    - target_behind: {usage: GAUGE, description: "1 if it says that a target lacks a finished tick"}
    - work_missing: {usage: GAUGE, description: "1 if it says that a tick is done although its command has caught a fencing error"}
    - retry_delay_seconds: {usage: GAUGE, description: "The retry delay, while a job that has failed once waits for its retry; otherwise NaN"}
    - retry_running: {usage: GAUGE, description: "1 while that retry runs, unless it hangs"}
  master: true
  tags: [cluster]
  timeout: 25
