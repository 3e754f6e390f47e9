# Tests of alerts.yml: promtool test rules alerts_test.yml. Each alert fires once, and the first
# test keeps all of them silent.
rule_files:
  - alerts.yml

evaluation_interval: 1m

tests:
  - name: no alert for values just within the limits, and for short failures
    interval: 1m
    input_series:
      - series: up{job="lockfs", instance="10.0.0.1:7422"}
        values: 1x4 0 1x1500
      - series: up{job="node", instance="10.0.0.1:9100"}
        values: 0x1500
      - series: lockfs_leader_known{job="lockfs", instance="10.0.0.1:7422"}
        values: 1x4 0 1x1500
      - series: lockfs_leader_known{job="lockfs", instance="10.0.0.2:7422"}
        values: 0x1500
      - series: lockfs_session_state{job="lockfs", instance="10.0.0.1:7422", state="safe"}
        values: 1x4 0 1x1500
      - series: lockfs_session_state{job="lockfs", instance="10.0.0.1:7422", state="jeopardy"}
        values: 0x4 1 0x1500
      - series: lockfs_session_state{job="lockfs", instance="10.0.0.1:7422", state="lost"}
        values: 0x1500
      - series: lockfs_session_state{job="lockfs", instance="10.0.0.1:7422", state="draining"}
        values: 0x1500
      - series: lockfs_sessions_lost_total{job="lockfs", instance="10.0.0.1:7422"}
        values: 3x1500
      - series: lockfs_failure_tolerance{job="lockfs", instance="10.0.0.1:7422"}
        values: 0x1500
      - series: lockfs_hosts{job="lockfs", instance="10.0.0.1:7422", role="leader", state="alive"}
        values: 2x1500
      - series: lockfs_hosts{job="lockfs", instance="10.0.0.2:7422", role="leader", state="alive"}
        values: 2x1500
      - series: lockfs_disk_left_bytes{job="lockfs", instance="10.0.0.1:7422"}
        values: 1073741824x1500
      - series: lockfs_disk_error{job="lockfs", instance="10.0.0.1:7422"}
        values: 0x1500
      - series: lockfs_nodes{job="lockfs", instance="10.0.0.1:7422"}
        values: 900x1500
      - series: lockfs_nodes_limit{job="lockfs", instance="10.0.0.1:7422"}
        values: 1000x1500
      - series: lockfs_value_bytes{job="lockfs", instance="10.0.0.1:7422"}
        values: 900x1500
      - series: lockfs_value_bytes_limit{job="lockfs", instance="10.0.0.1:7422"}
        values: 1000x1500
      - series: lockfs_certificate_expiry_timestamp_seconds{job="lockfs", instance="10.0.0.1:7422"}
        values: 1299600x1500 # 15 days and an hour after the first value; the last check is 25 hours after it
      - series: lockfs_longest_wait_seconds{job="lockfs", instance="10.0.0.1:7422"}
        values: 3600x1500
      - series: lockfs_deadlocks_total{job="lockfs", instance="10.0.0.1:7422"}
        values: 3x1500
      - series: lockfs_format_level{job="lockfs", instance="10.0.0.1:7422"}
        values: 1x1250 2x300
      - series: lockfs_format_level_readable{job="lockfs", instance="10.0.0.1:7422"}
        values: 2x1500
    promql_expr_test:
      - eval_time: 5m
        expr: ALERTS{alertstate="firing"}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
      - eval_time: 1h
        expr: ALERTS{alertstate="firing"}
      - eval_time: 25h
        expr: ALERTS{alertstate="firing"}

  - name: LockfsHostDown
    interval: 1m
    input_series:
      - series: up{job="lockfs", instance="10.0.0.2:7422"}
        values: 1 0x10
    alert_rule_test:
      - eval_time: 3m
        alertname: LockfsHostDown
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: '10.0.0.2:7422 does not answer'
                description: >-
                  The daemon or its machine is down, or the network is cut. Files that it has locked stay locked until its session ends.
                  Without a majority of the voting hosts no lock is granted. Start the daemon. If the host is gone for good, run lockfs
                  leave NAME on another one.
                  See the page Before production of the manual.

  - name: LockfsNoLeader
    interval: 1m
    input_series:
      - series: lockfs_leader_known{job="lockfs", instance="10.0.0.2:7422"}
        values: 1 0x10
      - series: lockfs_leader_known{job="lockfs", instance="10.0.0.1:7422"}
        values: 1 0x10
    alert_rule_test:
      - eval_time: 3m
        alertname: LockfsNoLeader
        exp_alerts:
          - exp_labels:
              severity: critical
              job: lockfs
            exp_annotations:
                summary: 'The cluster lockfs has no leader'
                description: >-
                  A majority of the voting hosts is down or cut off. No lock is granted, and held locks are lost when the sessions end.
                  Start the hosts that lockfs hosts shows as failed.
                  See the page Troubleshooting of the manual.

  - name: LockfsNoFailureTolerance
    interval: 1m
    input_series: # the missing host is not scraped at all
      - series: lockfs_failure_tolerance{job="lockfs", instance="10.0.0.2:7422"}
        values: 1 0x10
      - series: lockfs_hosts{job="lockfs", instance="10.0.0.2:7422", role="leader", state="alive"}
        values: 3x11
    alert_rule_test:
      - eval_time: 7m
        alertname: LockfsNoFailureTolerance
        exp_alerts:
          - exp_labels:
              severity: warning
              job: lockfs
            exp_annotations:
                summary: 'The cluster lockfs tolerates no further failure'
                description: >-
                  The cluster works, but stops if one more voter fails. Do not reboot a voter. Start the voters that lockfs hosts shows as
                  failed or stopped, or add hosts that may vote.
                  See the page Before production of the manual.

  - name: LockfsHostInJeopardy
    interval: 1m
    input_series:
      - series: lockfs_session_state{job="lockfs", instance="10.0.0.2:7422", state="safe"}
        values: 1 0x10
      - series: lockfs_session_state{job="lockfs", instance="10.0.0.2:7422", state="jeopardy"}
        values: 0 1 0x10
      - series: lockfs_session_state{job="lockfs", instance="10.0.0.2:7422", state="lost"}
        values: 0 0 1x10
    alert_rule_test:
      - eval_time: 3m
        alertname: LockfsHostInJeopardy
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: '10.0.0.2:7422 has no contact with its cluster'
                description: >-
                  The host cannot renew its session. It grants no locks, and loses those that it has. Check its network, its disk and the
                  daemon's log.
                  See the page Troubleshooting of the manual.

  - name: LockfsSessionLost
    interval: 1m
    input_series:
      - series: lockfs_sessions_lost_total{job="lockfs", instance="10.0.0.2:7422"}
        values: 0x4 1x10
    alert_rule_test:
      - eval_time: 6m
        alertname: LockfsSessionLost
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: '10.0.0.2:7422 has lost its session, and all its locks'
                description: >-
                  The host was cut off, paused or too slow for longer than --session-ttl. Programs that held locks there got errors: check
                  that they run.
                  See the page Before production of the manual.

  - name: LockfsDiskNearlyFull
    interval: 1m
    input_series:
      - series: lockfs_disk_left_bytes{job="lockfs", instance="10.0.0.2:7422"}
        values: 536870912x40
    alert_rule_test:
      - eval_time: 6m
        alertname: LockfsDiskNearlyFull
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: 'The disk of 10.0.0.2:7422 has room for 512MiB more'
                description: >-
                  At 0 the host refuses new files and values (ENOSPC), as do all hosts if no other voter can lead. Free space on the disk
                  of the data directory.
                  See the page Before production of the manual.

  - name: LockfsDiskError
    interval: 1m
    input_series:
      - series: lockfs_disk_error{job="lockfs", instance="10.0.0.2:7422"}
        values: 0 1x10
    alert_rule_test:
      - eval_time: 2m
        alertname: LockfsDiskError
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: '10.0.0.2:7422 cannot write its log'
                description: >-
                  The host takes no part in the cluster until its disk works again. The line disk-error of lockfs status has the reason.
                  See the page Before production of the manual.

  - name: LockfsStateDiffers
    interval: 1m
    input_series:
      - series: lockfs_state_differs{job="lockfs", instance="10.0.0.1:7422"}
        values: 0x10
      - series: lockfs_state_differs{job="lockfs", instance="10.0.0.2:7422"}
        values: 0 1x10
    alert_rule_test:
      - eval_time: 2m
        alertname: LockfsStateDiffers
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: 'The state of 10.0.0.2:7422 differs from that of another host'
                description: >-
                  Both may grant the same lock. The line differs-from of lockfs status names the other host.
                  See the page Upgrade, backup and recovery of the manual.

  - name: LockfsTreeNearlyFull
    interval: 1m
    input_series:
      - series: lockfs_nodes{job="lockfs", instance="10.0.0.2:7422"}
        values: 10x40
      - series: lockfs_nodes_limit{job="lockfs", instance="10.0.0.2:7422"}
        values: 1000x40
      - series: lockfs_value_bytes{job="lockfs", instance="10.0.0.2:7422"}
        values: 950x40
      - series: lockfs_value_bytes_limit{job="lockfs", instance="10.0.0.2:7422"}
        values: 1000x40
    alert_rule_test:
      - eval_time: 6m
        alertname: LockfsTreeNearlyFull
        exp_alerts:
          - exp_labels:
              severity: warning
              job: lockfs
            exp_annotations:
                summary: 'The tree of lockfs has reached 95% of a limit'
                description: >-
                  From 95% on only root gets new files or larger values (ENOSPC). Remove files that are not needed, or start a host with a
                  higher --max-nodes or --max-bytes.
                  See the page Security, permissions and limits of the manual.

  - name: LockfsCertificateEnds
    interval: 1m
    input_series:
      - series: lockfs_certificate_expiry_timestamp_seconds{job="lockfs", instance="10.0.0.2:7422"}
        values: 864060x10
    alert_rule_test:
      - eval_time: 1m
        alertname: LockfsCertificateEnds
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: 'The certificate of 10.0.0.2:7422 ends in 10d 0h 0m 0s'
                description: >-
                  After that the other hosts refuse this one. Make a certificate with lockfs cert host and put it in the place of the old
                  one. The daemon needs no restart.
                  See the page Set up a cluster of the manual.

  - name: LockfsJobNeedsAttention fires for each bad state, and clears although a host that is cut off lags behind
    interval: 1m
    input_series:
      - series: lockfs_jobs{job="lockfs", instance="10.0.0.1:7422", state="failed", uid="0"}
        values: 1 0 0 0
      - series: lockfs_jobs{job="lockfs", instance="10.0.0.1:7422", state="interrupted", uid="0"}
        values: 0 1 0 0
      - series: lockfs_jobs{job="lockfs", instance="10.0.0.1:7422", state="overdue", uid="0"}
        values: 0 0 1 0
      - series: lockfs_jobs{job="lockfs", instance="10.0.0.1:7422", state="unknown", uid="0"}
        values: 1x3
      - series: lockfs_jobs{job="lockfs", instance="10.0.0.1:7422", state="ok", uid="0"}
        values: 0 0 0 1
      - series: lockfs_jobs{job="lockfs", instance="10.0.0.2:7422", state="failed", uid="0"}
        values: 1x3
      - series: lockfs_leader_known{job="lockfs", instance="10.0.0.2:7422"}
        values: 1 0 0 0
    alert_rule_test:
      - eval_time: 0m
        alertname: LockfsJobNeedsAttention
        exp_alerts:
          - exp_labels:
              severity: warning
              job: lockfs
              state: failed
              uid: "0"
            exp_annotations:
                summary: 'Scheduled jobs of user 0 in lockfs: 1 failed'
                description: >-
                  On any host, lockfs jobs shows which job it is, where it ran and its exit code. The alert clears when the job runs again
                  and succeeds. To retire a job, remove its file.
                  See the page Scripts and cron jobs of the manual.
      - eval_time: 1m
        alertname: LockfsJobNeedsAttention
        exp_alerts:
          - exp_labels:
              severity: warning
              job: lockfs
              state: interrupted
              uid: "0"
            exp_annotations:
                summary: 'Scheduled jobs of user 0 in lockfs: 1 interrupted'
                description: >-
                  On any host, lockfs jobs shows which job it is, where it ran and its exit code. The alert clears when the job runs again
                  and succeeds. To retire a job, remove its file.
                  See the page Scripts and cron jobs of the manual.
      - eval_time: 2m
        alertname: LockfsJobNeedsAttention
        exp_alerts:
          - exp_labels:
              severity: warning
              job: lockfs
              state: overdue
              uid: "0"
            exp_annotations:
                summary: 'Scheduled jobs of user 0 in lockfs: 1 overdue'
                description: >-
                  On any host, lockfs jobs shows which job it is, where it ran and its exit code. The alert clears when the job runs again
                  and succeeds. To retire a job, remove its file.
                  See the page Scripts and cron jobs of the manual.
      - eval_time: 3m
        alertname: LockfsJobNeedsAttention

  - name: LockfsLongWait
    interval: 1m
    input_series:
      - series: lockfs_longest_wait_seconds{job="lockfs", instance="10.0.0.2:7422"}
        values: 7200x10
    alert_rule_test:
      - eval_time: 1m
        alertname: LockfsLongWait
        exp_alerts:
          - exp_labels:
              severity: info
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: 'A request on 10.0.0.2:7422 has waited for 2h 0m 0s'
                description: >-
                  The holder of the lock may hang, or the program may wait on purpose. On that host, lockfs ls shows the locks and requests,
                  and lockfs why PATH the holder.
                  See the page Locks of the manual.

  - name: LockfsDeadlocks
    interval: 1m
    input_series:
      - series: lockfs_deadlocks_total{job="lockfs", instance="10.0.0.2:7422"}
        values: 0x4 1x10
    alert_rule_test:
      - eval_time: 6m
        alertname: LockfsDeadlocks
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: 'Processes on 10.0.0.2:7422 got into a deadlock'
                description: >-
                  lockfs has ended it: one request got EDEADLK. Programs that take several locks must take them in the same order. lockfs
                  deadlocks shows the files and processes.
                  See the page Locks of the manual.

  - name: LockfsLateKill
    interval: 1m
    input_series:
      - series: lockfs_fence_late_kills_total{job="lockfs", instance="10.0.0.2:7422"}
        values: 0x4 1x10
    alert_rule_test:
      - eval_time: 3m
        alertname: LockfsLateKill
      - eval_time: 6m
        alertname: LockfsLateKill
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 10.0.0.2:7422
              job: lockfs
            exp_annotations:
                summary: 'The holder of a fenced lock on 10.0.0.2:7422 was not dead in time'
                description: >-
                  The guard did not see the holder or its writers dead when the lock could pass on, so two holders may have worked at once.
                  The log of that host names the lock and what was alive.
                  See the page Fencing and the watchdog of the manual.

  - name: LockfsUpgradeIncomplete
    interval: 1m
    input_series:
      - series: lockfs_format_level{job="lockfs", instance="10.0.0.2:7422"}
        values: 1x1500
      - series: lockfs_format_level_readable{job="lockfs", instance="10.0.0.2:7422"}
        values: 2x1500
    alert_rule_test:
      - eval_time: 24h15m
        alertname: LockfsUpgradeIncomplete
        exp_alerts:
          - exp_labels:
              severity: info
              job: lockfs
            exp_annotations:
                summary: 'An older version or a missing host holds the cluster lockfs back'
                description: >-
                  Some hosts have a version of lockfs that can do more than the cluster allows. lockfs upgrade names the hosts that are in
                  the way.
                  See the page Upgrade, backup and recovery of the manual.
