# promtool test rules: when the alerts of doc/examples/prometheus-rules.yml go off. Run by
# t/docs/043_monitoring.pl.

rule_files: [../../doc/examples/prometheus-rules.yml]
evaluation_interval: 1m

tests:
  - name: an exporter whose queries fail
    interval: 1m
    input_series:
      - {series: 'pg_up{instance="a"}', values: '1x60'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1h, exp_samples: [{labels: '{alertname="ZklockNoMetrics"}', value: 1}]}

  - name: a healthy server
    interval: 1m
    input_series:
      - {series: 'pg_up{instance="a"}', values: '1x60'}
      - {series: 'pg_up{instance="target"}', values: '1x60'}
      - {series: 'zklock_session_lease_left_seconds{server_name="a"}', values: '7+0x60'}
      - {series: 'zklock_session_session_timeout_seconds{server_name="a"}', values: '10+0x60'}
      - {series: 'zklock_session_heartbeat_round_trip_seconds{server_name="a"}', values: '0.002+0x60'}
      - {series: 'zklock_session_expiries{server_name="a"}', values: '1+0x60'}
      - {series: 'zklock_session_lapses{server_name="a"}', values: '5+0x60'}
      - {series: 'zklock_session_locks_used{server_name="a"}', values: '10+0x60'}
      - {series: 'zklock_session_max_locks{server_name="a"}', values: '1024+0x60'}
      - {series: 'zklock_locks_oldest_seconds{state="waiting"}', values: '0+50x60'}
      - {series: 'zklock_locks_oldest_seconds{state="held"}', values: '0+5000x60'}
      - {series: 'zklock_target_jobs_tick_age_seconds{name="billing"}', values: '86400+60x60'}
      - {series: 'zklock_jobs_tick_age_seconds{name="mail"}', values: '86400+60x60'}
      # A weekly job with a stored schedule, whose one failure is taken over. One server stops reporting.
      - {series: 'zklock_jobs_tick_age_seconds{name="weekly"}', values: '500000+60x60'}
      - {series: 'zklock_job_info{name="weekly", state="idle", server="a"}', values: '1x56 stale'}
      - {series: 'zklock_job_info{name="weekly", state="failing", server="a"}', values: '_x57 1x3'}
      - {series: 'zklock_job_info{name="weekly", state="idle", server="b"}', values: '1x10 stale'}
      - {series: 'zklock_job_info{name="report", state="paused"}', values: '1x60'}
      - {series: 'zklock_job_info{name="backup", state="running"}', values: '1x60'}
      # One error, and a reset of a target long ago.
      - {series: 'zklock_job_error_age_seconds{name="backup"}', values: '_x44 0+60x16'}
      - {series: 'zklock_job_error_age_seconds{name="billing"}', values: '7200+60x60'}
      - {series: 'zklock_job_error_target_behind{name="billing"}', values: '1x60'}
      - {series: 'zklock_job_error_work_missing{name="billing"}', values: '1x60'}
      - {series: 'zklock_session_other_trouble{server_name="a"}', values: '0x57 1x3'}
      # A call every five minutes, and a server that was started or promoted nine minutes ago.
      - {series: 'zklock_job_call_age_seconds{name="weekly", server_name="a"}', values: '300x60'}
      - {series: 'zklock_job_call_age_seconds{name="weekly", server_name="b"}', values: '_x51 1800000000x9'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 1h, exp_samples: []}

  - name: each alert, and nothing else
    interval: 1m
    input_series:
      - {series: 'zklock_session_lease_left_seconds{server_name="a"}', values: '7x30 0x30'}
      - {series: 'zklock_session_session_timeout_seconds{server_name="a"}', values: '10+0x60'}
      - {series: 'zklock_session_heartbeat_round_trip_seconds{server_name="a"}', values: '1+0x60'}
      - {series: 'zklock_session_expiries{server_name="a"}', values: '0x55 1x5'}
      - {series: 'zklock_session_lapses{server_name="a"}', values: '0+0.1x60'}
      - {series: 'zklock_session_node_bytes{server_name="a"}', values: '800+0x60'}
      - {series: 'zklock_session_node_bytes_limit{server_name="a"}', values: '900+0x60'}
      - {series: 'zklock_locks_oldest_seconds{state="waiting"}', values: '0+61x60'}
      - {series: 'zklock_target_jobs_tick_age_seconds{name="billing"}', values: '91000+60x60'}
      - {series: 'zklock_jobs_tick_age_seconds{name="mail", server="a"}', values: '91000+60x60'}
      - {series: 'zklock_jobs_tick_age_seconds{name="mail", server="b"}', values: '91000+60x60'}
      - {series: 'zklock_job_info{name="backup", state="failing", server="a"}', values: '1x60'}
      - {series: 'zklock_job_info{name="backup", state="failing", server="b"}', values: '1x60'}
      - {series: 'zklock_job_info{name="report", state="overdue"}', values: '1x60'}
      - {series: 'zklock_job_info{name="weekly", state="idle"}', values: '1x30 stale'}
      - {series: 'zklock_session_other_trouble{server_name="a"}', values: '0x30 1x30'}
      - {series: 'zklock_session_other_trouble{server_name="b"}', values: '1x60'}
      - {series: 'zklock_job_error_age_seconds{name="backup"}', values: '30x60'}
      - {series: 'zklock_job_error_age_seconds{name="export"}', values: '100x60'}
      - {series: 'zklock_job_error_age_seconds{name="billing"}', values: '_x20 0+60x40'}
      - {series: 'zklock_job_error_target_behind{name="billing"}', values: '_x20 1x40'}
      - {series: 'zklock_job_error_work_missing{name="billing"}', values: '_x20 1x40'}
      - {series: 'zklock_job_missed{name="billing", state="idle"}', values: '_x20 1x40'}
      - {series: 'zklock_job_call_age_seconds{name="export", server_name="b"}', values: '0+60x60'}
      - {series: 'zklock_jobs_tick_age_seconds{name="early"}', values: '-90000+60x60'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="ZklockNoLease"}', value: 1}
          - {labels: '{alertname="ZklockSessionExpired"}', value: 1}
          - {labels: '{alertname="ZklockLapses"}', value: 1}
          - {labels: '{alertname="ZklockHeartbeatsSlow"}', value: 1}
          - {labels: '{alertname="ZklockWaiting"}', value: 1}
          - {labels: '{alertname="ZklockJobFailing"}', value: 1}
          - {labels: '{alertname="ZklockJobOverdue"}', value: 1}
          - {labels: '{alertname="ZklockJobMissing"}', value: 1}
          - {labels: '{alertname="ZklockJobNotCalled"}', value: 1}
          - {labels: '{alertname="ZklockTickOld"}', value: 2}
          - {labels: '{alertname="ZklockFull"}', value: 1}
          - {labels: '{alertname="ZklockTrouble"}', value: 1}
          - {labels: '{alertname="ZklockJobErrors"}', value: 1}
          - {labels: '{alertname="ZklockJobTargetBehind"}', value: 1}
          - {labels: '{alertname="ZklockJobWorkMissing"}', value: 1}
          - {labels: '{alertname="ZklockJobMissedTicks"}', value: 1}
          - {labels: '{alertname="ZklockTickInFuture"}', value: 1}

  # Each job has one event at 10m. The ticks of "missed" are done at 30m, and "behind" has another error at 40m.
  - name: each event of lost work has its alert, which ends with the event
    interval: 1m
    input_series:
      - {series: 'zklock_job_info{name="missed", state="idle"}', values: '1x90'}
      - {series: 'zklock_job_missed{name="missed", state="idle"}', values: '0x9 1x19 0x60'}
      - {series: 'zklock_job_missed{name="given up", state="idle"}', values: '0x9 1x80'}
      - {series: 'zklock_job_error_age_seconds{name="behind"}', values: '_x10 0+60x29 0+60x50'}
      - {series: 'zklock_job_error_target_behind{name="behind"}', values: '_x10 1x59 0x20'}
      - {series: 'zklock_job_error_age_seconds{name="caught"}', values: '_x10 0+60x80'}
      - {series: 'zklock_job_error_work_missing{name="caught"}', values: '_x10 1x59 0x20'}
    promql_expr_test:
      - expr: sum by (alertname, name) (count_over_time(ALERTS{alertstate="firing"}[90m]))
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="ZklockJobMissedTicks", name="missed"}', value: 20}
          - {labels: '{alertname="ZklockJobMissedTicks", name="given up"}', value: 81}
          - {labels: '{alertname="ZklockJobTargetBehind", name="behind"}', value: 60}
          - {labels: '{alertname="ZklockJobWorkMissing", name="caught"}', value: 60}

  - name: an expiry, and later other trouble
    interval: 1m
    input_series:
      - {series: 'zklock_session_certificate_expires{server_name="a"}', values: '1x60 0x30'}
      - {series: 'zklock_session_other_trouble{server_name="a"}', values: '0x30 1x60'}
    promql_expr_test:
      - expr: count by (alertname, server_name) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="ZklockCertificateExpires", server_name="a"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", server_name="a"})
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="ZklockTrouble"}', value: 1}
          - {labels: '{alertname="ZklockCertificateExpires"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", server_name="a"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="ZklockTrouble"}', value: 1}

  - name: a forgotten pause
    interval: 1m
    input_series:
      - {series: 'zklock_job_info{name="report", state="paused"}', values: '1x400'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 5h, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing", alertname="ZklockJobPaused"})', eval_time: 390m, exp_samples: [{labels: '{}', value: 1}]}

  - name: dead servers
    interval: 1m
    input_series:
      # The host has died; PostgreSQL has stopped; the host has never answered.
      - {series: 'up{job="zklock", instance="host"}', values: '1x9 0x50'}
      - {series: 'zklock_session_connected{job="zklock", instance="host"}', values: '1x9 stale'}
      - {series: 'up{job="zklock", instance="postgres"}', values: '1x60'}
      - {series: 'pg_up{job="zklock", instance="postgres"}', values: '1x9 0x50'}
      - {series: 'up{job="zklock", instance="never"}', values: '0x60'}
      # A server under another job_name, whose metrics have vanished.
      - {series: 'up{job="db", instance="renamed"}', values: '1x60'}
      - {series: 'zklock_session_connected{job="db", instance="renamed"}', values: '1x9 stale'}
      # No alert: a restart, a retired server, a job's target, and a host without zklock.
      - {series: 'up{job="zklock", instance="restarted"}', values: '1x9 0x2 1x47'}
      - {series: 'zklock_session_connected{job="zklock", instance="restarted"}', values: '1x9 stale _ _ 1x47'}
      - {series: 'up{job="zklock", instance="retired"}', values: '1x9 stale'}
      - {series: 'zklock_session_connected{job="zklock", instance="retired"}', values: '1x9 stale'}
      - {series: 'up{job="zklock", instance="target"}', values: '1x60'}
      - {series: 'up{job="node", instance="other"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 14m, exp_samples: [{labels: '{}', value: 1}]}
      - expr: count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="ZklockServerDown", instance="host"}', value: 1}
          - {labels: '{alertname="ZklockServerDown", instance="postgres"}', value: 1}
          - {labels: '{alertname="ZklockServerDown", instance="never"}', value: 1}
          - {labels: '{alertname="ZklockServerDown", instance="renamed"}', value: 1}

  - name: a job that stops at its deadline three times, and then finishes
    interval: 1m
    input_series:
      - {series: 'zklock_job_run_stops{name="archive", outcome="stopped", instance="a"}', values: '1x9 2x9 3x9 stale'}
      - {series: 'zklock_job_run_stops{name="archive", outcome="stopped", instance="b"}', values: '1x9 2x9 3x9 stale'}
      - {series: 'zklock_job_run_stops{name="archive", outcome="done", instance="a"}', values: '_x30 0x9'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 15m, exp_samples: []}
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples: [{labels: '{alertname="ZklockJobStopped", name="archive"}', value: 1}]
      - {expr: 'count(ALERTS)', eval_time: 35m, exp_samples: []}

  # Server a restarts at 10m, and its exporter caches an empty result. Server b stops at 11m.
  - name: a stopped job while the servers restart in turn
    interval: 1m
    input_series:
      - {series: 'zklock_job_info{name="archive", instance="a"}', values: '1x9 stale 1x20'}
      - {series: 'zklock_job_info{name="archive", instance="b"}', values: '1x10 stale'}
      - {series: 'zklock_job_run_stops{name="archive", instance="a"}', values: '3x9 stale _x5 3x15'}
      - {series: 'zklock_job_run_stops{name="archive", instance="b"}', values: '3x10 stale'}
      # One job is removed, and another is scheduled again without its history.
      - {series: 'zklock_job_info{name="removed"}', values: '1x10 stale'}
      - {series: 'zklock_job_run_stops{name="removed"}', values: '3x10 stale'}
      - {series: 'zklock_job_info{name="renewed"}', values: '1x30'}
      - {series: 'zklock_job_run_stops{name="renewed"}', values: '3x10 stale'}
    promql_expr_test:
      - expr: count by (name) (ALERTS{alertname="ZklockJobStopped"})
        eval_time: 15m
        exp_samples: [{labels: '{name="archive"}', value: 1}, {labels: '{name="renewed"}', value: 1}]
      - expr: count by (name) (ALERTS{alertname="ZklockJobStopped"})
        eval_time: 18m
        exp_samples: [{labels: '{name="archive"}', value: 1}]

  # Each job fails at 10m. The exporter writes NaN for a retry delay that does not apply, which -1 stands for here.
  - name: a single failure that the retry repairs
    interval: 1m
    input_series:
      # The archive's delay, and a retry that works for two hours
      - {series: 'zklock_job_info{name="archive", state="failing"}', values: '_x10 1x130 stale'}
      - {series: 'zklock_job_info{name="archive", state="idle"}', values: '1x9 stale _x130 1x200'}
      - {series: 'zklock_job_error_retry_delay_seconds{name="archive"}', values: '_x10 600x10 -1x300'}
      - {series: 'zklock_job_error_retry_running{name="archive"}', values: '_x10 0x10 1x119 0x180'}
      # A delay of two hours, after which the server waits for another one's turn
      - {series: 'zklock_job_info{name="slow", state="failing"}', values: '_x10 1x127 stale'}
      - {series: 'zklock_job_info{name="slow", state="idle"}', values: '1x9 stale _x127 1x200'}
      - {series: 'zklock_job_error_retry_delay_seconds{name="slow"}', values: '_x10 7200x127 -1x200'}
      # No delay, and a second such failure an hour later
      - {series: 'zklock_job_info{name="twice", state="failing"}', values: '_x10 1x7 stale _x51 1x7 stale'}
      - {series: 'zklock_job_info{name="twice", state="idle"}', values: '1x9 stale _x7 1x51 stale _x7 1x200'}
      - {series: 'zklock_job_error_retry_delay_seconds{name="twice"}', values: '_x10 0x7 -1x51 0x7 -1x200'}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[4h])', eval_time: 4h, exp_samples: []}

  - name: failures that no retry repairs
    interval: 1m
    input_series:
      - {series: 'zklock_job_info{name="no retry", state="failing"}', values: '_x10 1x50'}
      - {series: 'zklock_job_error_retry_delay_seconds{name="no retry"}', values: '_x10 -1x50'}
      - {series: 'zklock_job_info{name="fails again", state="failing"}', values: '_x10 1x50'}
      - {series: 'zklock_job_error_retry_delay_seconds{name="fails again"}', values: '_x10 600x9 -1x40'}
      - {series: 'zklock_job_info{name="never retried", state="failing"}', values: '_x10 1x50'}
      - {series: 'zklock_job_error_retry_delay_seconds{name="never retried"}', values: '_x10 600x50'}
      - {series: 'zklock_job_info{name="hangs", state="failing"}', values: '_x10 1x50'}
      - {series: 'zklock_job_error_retry_running{name="hangs"}', values: '_x10 1x29 0x20'}
    promql_expr_test:
      - expr: min by (alertname, name) (min_over_time(timestamp(ALERTS{alertstate="firing"})[1h:1m])) / 60
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="ZklockJobFailing", name="no retry"}', value: 15}
          - {labels: '{alertname="ZklockJobFailing", name="fails again"}', value: 25}
          - {labels: '{alertname="ZklockJobFailing", name="never retried"}', value: 31}
          - {labels: '{alertname="ZklockJobFailing", name="hangs"}', value: 45}

  # As "never retried" above, but the job's metrics are missing from 20m to 25m.
  - name: an outage restarts the wait for a retry
    interval: 1m
    input_series:
      - {series: 'zklock_job_info{name="archive", state="failing"}', values: '_x10 1x9 stale _x4 1x40'}
      - {series: 'zklock_job_error_retry_delay_seconds{name="archive"}', values: '_x10 600x9 stale _x4 600x40'}
    promql_expr_test:
      - expr: min by (alertname) (min_over_time(timestamp(ALERTS{alertstate="firing"})[1h:1m])) / 60
        eval_time: 1h
        exp_samples: [{labels: '{alertname="ZklockJobFailing"}', value: 46}]

  # The job metrics end at 20m, the lease at 21m. Both return at 50m, and the cached metric at 55m. At 60m all is well.
  - name: an outage of the coordinator neither ends nor raises an alert for a job
    interval: 1m
    input_series:
      - {series: 'zklock_session_lease_left_seconds{instance="a"}', values: '7x20 0x28 7x30'}
      - {series: 'zklock_job_info{instance="a", name="backup", state="failing"}', values: '1x19 stale _x29 1x9 stale'}
      - {series: 'zklock_job_info{instance="a", name="backup", state="idle"}', values: '_x60 1x20'}
      - {series: 'zklock_job_info{instance="a", name="report", state="overdue"}', values: '1x19 stale _x29 1x9 stale'}
      - {series: 'zklock_job_info{instance="a", name="report", state="idle"}', values: '_x60 1x20'}
      - {series: 'zklock_job_call_age_seconds{instance="a", name="report"}', values: '999x19 stale _x29 999x9 0x20'}
      - {series: 'zklock_job_run_stops{instance="a", name="report"}', values: '3x19 stale _x34 3x4 0x20'}
      - {series: 'zklock_job_error_age_seconds{instance="a", name="report"}', values: '30x19 stale _x29 30x9 9999x20'}
      - {series: 'zklock_job_error_target_behind{instance="a", name="report"}', values: '1x19 stale _x29 1x30'}
      - {series: 'zklock_job_error_work_missing{instance="a", name="report"}', values: '1x19 stale _x29 1x30'}
      - {series: 'zklock_job_missed{instance="a", name="report"}', values: '1x19 stale _x29 1x9 0x20'}
      - {series: 'zklock_jobs_tick_age_seconds{instance="a", name="mail"}', values: '99999x19 stale _x29 99999x9 0x20'}
      - {series: 'zklock_jobs_tick_age_seconds{instance="a", name="early"}', values: '-9999x19 stale _x29 -9999x9 0x20'}
      # A healthy weekly job, whose target keeps reporting, and which had one error just before the outage
      - {series: 'zklock_job_info{instance="a", name="weekly", state="idle"}', values: '1x19 stale _x29 1x30'}
      - {series: 'zklock_job_error_age_seconds{instance="a", name="weekly"}', values: '_x19 30 stale _x29 1900x30'}
      - {series: 'zklock_target_jobs_tick_age_seconds{instance="target", name="weekly"}', values: '500000x80'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[40m30s]))
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="ZklockNoLease"}', value: 28}
          - {labels: '{alertname="ZklockJobFailing"}', value: 41}
          - {labels: '{alertname="ZklockJobOverdue"}', value: 41}
          - {labels: '{alertname="ZklockJobNotCalled"}', value: 41}
          - {labels: '{alertname="ZklockJobErrors"}', value: 41}
          - {labels: '{alertname="ZklockJobStopped"}', value: 41}
          - {labels: '{alertname="ZklockJobTargetBehind"}', value: 41}
          - {labels: '{alertname="ZklockJobWorkMissing"}', value: 41}
          - {labels: '{alertname="ZklockJobMissedTicks"}', value: 41}
          - {labels: '{alertname="ZklockTickOld"}', value: 41}
          - {labels: '{alertname="ZklockTickInFuture"}', value: 41}
      - {expr: 'count(ALERTS)', eval_time: 60m, exp_samples: []}

  - name: the only job is removed while it fails
    interval: 1m
    input_series:
      - {series: 'zklock_session_lease_left_seconds{instance="a"}', values: '7x40'}
      - {series: 'zklock_job_info{instance="a", name="backup", state="failing"}', values: '1x19 stale'}
      - {series: 'zklock_job_call_age_seconds{instance="a", name="backup"}', values: '999x19 stale'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="ZklockJobMissing"}', value: 1}]
