# Alerts for zklock on the metrics of postgres_exporter.yml and postgres_exporter_target.yml: name this
# file below rule_files in prometheus.yml. doc/monitoring.md says why each matters.

groups:
  - name: zklock
    rules:
      - alert: ZklockNoLease
        expr: zklock_session_lease_left_seconds == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No job on {{ $labels.server_name }} can take or keep a lock"
          description: "SELECT trouble FROM zk_session says why."
      - alert: ZklockSessionExpired
        expr: increase(zklock_session_expiries[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server_name }} lost all its locks"
          description: "Jobs that held one ended with ZK001 and have to be repeated."
      - alert: ZklockLapses
        expr: increase(zklock_session_lapses[1d]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Transactions under a lock are repeatedly cancelled on {{ $labels.server_name }}"
          description: "Look for a slow disk or network at the coordinator, or raise zklock.session_timeout."
      - alert: ZklockHeartbeatsSlow
        expr: zklock_session_heartbeat_round_trip_seconds > zklock_session_session_timeout_seconds / 16
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The coordinator answers {{ $labels.server_name }} slowly: {{ $value | humanizeDuration }}"
          description: "The lease is shorter by that time, so a brief outage can cancel transactions."
      - alert: ZklockWaiting
        # how late a job may be
        expr: zklock_locks_oldest_seconds{state="waiting"} > 3600
        labels: {severity: warning}
        annotations:
          summary: "A backend has waited for a lock for {{ $value | humanizeDuration }}"
          description: "SELECT * FROM zk_lock_blockers shows the holder and a command that ends the wait."
      - alert: ZklockJobFailing
        expr: max by (name) (zklock_job_info{state="failing"})
        # Another server can take over meanwhile.
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Job {{ $labels.name }} is failing"
          description: "zk_jobs.last_error has the server and the cause."
      - alert: ZklockJobOverdue
        expr: max by (name) (zklock_job_info{state="overdue"})
        labels: {severity: critical}
        annotations:
          summary: "A tick of job {{ $labels.name }} is more than ten minutes late"
          description: "Check zk_jobs.running_tick, and the scheduler's log on each server, such as cron.job_run_details."
      - alert: ZklockJobMissing
        # Silence this for a job that you remove. For one that must exist, add: or absent(zklock_job_info{name="..."})
        expr: max by (name) (max_over_time(zklock_job_info[7d])) unless on (name) zklock_job_info
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Job {{ $labels.name }} is no longer in zk_jobs"
          description: "Its schedule was removed or lost, or no server can reach the coordinator."
      - alert: ZklockTickOld
        # For daily jobs without a stored schedule. Select others by name, and allow their period and the time of a run.
        expr: >
          max by (name) (zklock_target_jobs_tick_age_seconds or zklock_jobs_tick_age_seconds) > 26 * 3600
          unless on (name) zklock_job_info
        labels: {severity: critical}
        annotations:
          summary: "Job {{ $labels.name }} has done no tick for {{ $value | humanizeDuration }}"
          description: "The scheduler's log on each server, such as cron.job_run_details, has the errors."
      - alert: ZklockFull
        expr: >
          zklock_session_locks_used / zklock_session_max_locks > 0.8
          or zklock_session_node_bytes / zklock_session_node_bytes_limit > 0.8
          or zklock_session_watch_bytes / zklock_session_watch_bytes_limit > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server_name }} has {{ $value | humanizePercentage }} of the locks that it can have"
          description: "Beyond that a lock gets error 53400 or 54000."
