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
      - series: lockfs_disk_slow{job="lockfs", instance="10.0.0.1:7422", host="a"}
        values: 0x4 1 1 0x1500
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
                summary: '10.0.0.2:7422 is not responding'
                description: >-
                  The daemon or its machine is down or unreachable. Its locks stay held until its
                  session expires, and no locks can be granted without a majority of the voters.
                  Start the daemon, or, if the host is permanently gone, run lockfs leave NAME on
                  another host.
                  See lockfs help production failure-modes.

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
                summary: 'Cluster lockfs has no leader'
                description: >-
                  A majority of the voters is down or unreachable. No locks can be granted, and held
                  locks are lost when their sessions expire. Start the hosts that lockfs hosts shows
                  as failed.
                  See lockfs help production between-hosts.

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
                summary: 'Cluster lockfs cannot tolerate another failure'
                description: >-
                  The cluster is working, but will lose quorum if one more voter fails. Do not
                  reboot any voter. Start the voters that lockfs hosts shows as failed or stopped,
                  or add hosts that can vote.
                  See lockfs help production which-hosts-vote.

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
                summary: '10.0.0.2:7422 cannot reach its cluster'
                description: >-
                  The host cannot renew its session, so it grants no locks and loses the ones it
                  holds. Check its network, its disk and the daemon's log.
                  See lockfs help troubleshooting locks-are-lost.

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
                summary: '10.0.0.2:7422 has lost its session and all its locks'
                description: >-
                  The host was unreachable, paused or overloaded for longer than --session-ttl.
                  Programs that held locks on it received errors, so check that they are still
                  running.
                  See lockfs help troubleshooting locks-are-lost.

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
                summary: '10.0.0.2:7422 has 512MiB of disk space left'
                description: >-
                  When this reaches 0, the host refuses new files and values (ENOSPC), and so do all
                  other hosts if no other voter can become leader. Free up space on the disk that
                  holds the data directory.
                  See lockfs help production on-one-host.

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
                  The host cannot participate in the cluster until its disk works again. The
                  disk-error line of lockfs status gives the reason.
                  See lockfs help production on-one-host.

  - name: LockfsSlowDisk
    interval: 1m
    input_series:
      - series: lockfs_disk_slow{job="lockfs", instance="10.0.0.1:7422", host="a"}
        values: 0 1x10
      - series: lockfs_disk_slow{job="lockfs", instance="10.0.0.2:7422", host="a"}
        values: 0 1x10
    alert_rule_test:
      - eval_time: 4m
        alertname: LockfsSlowDisk
        exp_alerts:
          - exp_labels:
              severity: warning
              host: a
              job: lockfs
            exp_annotations:
                summary: 'The disk of a is slow'
                description: >-
                  Syncs of its log keep taking 0.5 s or more. That delays locks, and slower ones make
                  hosts lose them. Move the data directory to a faster disk, or away from other
                  writers.
                  See lockfs help production slow-disks.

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
                summary: 'The state on 10.0.0.2:7422 has diverged from another host'
                description: >-
                  The two hosts may grant the same lock. The differs-from line of lockfs status
                  names the other host.
                  See lockfs help recovery recover-a-host-whose-state-differs.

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
                  At 95%, only root can create files or grow values; other users get ENOSPC. Remove
                  unneeded files, or start a host with a higher --max-nodes or --max-bytes.
                  See lockfs help settings limits.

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
                summary: 'The certificate of 10.0.0.2:7422 expires in 10d 0h 0m 0s'
                description: >-
                  Once it expires, the other hosts will reject this one. Create a new certificate
                  with lockfs cert host and replace the old one. You do not need to restart the
                  daemon. If the daemon's log says that a CA expires, renew that first.
                  See lockfs help security use-your-own-certificates.

  - name: LockfsServiceDown ignores a short gap, and clears although a host that is cut off lags behind
    interval: 1m
    input_series:
      - series: lockfs_services{job="lockfs", instance="10.0.0.1:7422", state="down", uid="0"}
        values: 1 0 2 2 0
      - series: lockfs_services{job="lockfs", instance="10.0.0.1:7422", state="up", uid="0"}
        values: 2 3 1 1 3
      - series: lockfs_services{job="lockfs", instance="10.0.0.2:7422", state="down", uid="0"}
        values: 1 0 2 2 2
      - series: lockfs_leader_known{job="lockfs", instance="10.0.0.2:7422"}
        values: 1 1 1 1 0
    alert_rule_test:
      - eval_time: 0m
        alertname: LockfsServiceDown
      - eval_time: 2m
        alertname: LockfsServiceDown
      - eval_time: 3m
        alertname: LockfsServiceDown
        exp_alerts:
          - exp_labels:
              severity: critical
              job: lockfs
              uid: "0"
            exp_annotations:
                summary: >-
                  Services of user 0 in lockfs: 2 without a listed member; list them with lockfs
                  services --check --quiet /locks
                description: >-
                  Run that command on any host, as root or as that user. It shows which members are
                  failing, silent or in maintenance. To retire a service, remove its directory.
                  See lockfs help monitoring services.
      - eval_time: 4m
        alertname: LockfsServiceDown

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
                summary: 'Scheduled jobs of user 0 in lockfs: 1 failed; list them with lockfs jobs --check --quiet /locks'
                description: >-
                  Run that command on any host, as root or as that user. lockfs jobs --history FILE
                  shows a job's recent runs. The alert clears when the job starts again, unless it
                  is overdue. To retire a job, remove its file.
                  See lockfs help cron did-it-run.
      - eval_time: 1m
        alertname: LockfsJobNeedsAttention
        exp_alerts:
          - exp_labels:
              severity: warning
              job: lockfs
              state: interrupted
              uid: "0"
            exp_annotations:
                summary: 'Scheduled jobs of user 0 in lockfs: 1 interrupted; list them with lockfs jobs --check --quiet /locks'
                description: >-
                  Run that command on any host, as root or as that user. lockfs jobs --history FILE
                  shows a job's recent runs. The alert clears when the job starts again, unless it
                  is overdue. To retire a job, remove its file.
                  See lockfs help cron did-it-run.
      - eval_time: 2m
        alertname: LockfsJobNeedsAttention
        exp_alerts:
          - exp_labels:
              severity: warning
              job: lockfs
              state: overdue
              uid: "0"
            exp_annotations:
                summary: 'Scheduled jobs of user 0 in lockfs: 1 overdue; list them with lockfs jobs --check --quiet /locks'
                description: >-
                  Run that command on any host, as root or as that user. lockfs jobs --history FILE
                  shows a job's recent runs. The alert clears when the job starts again, unless it
                  is overdue. To retire a job, remove its file.
                  See lockfs help cron did-it-run.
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
                summary: 'A request on 10.0.0.2:7422 has been waiting for 2h 0m 0s'
                description: >-
                  The lock's holder may be hung, or the wait may be intentional. On that host, run
                  lockfs ls to list the locks and requests, and lockfs why PATH to find the holder.
                  See lockfs help troubleshooting a-lock-request-hangs.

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
                summary: 'Processes on 10.0.0.2:7422 deadlocked'
                description: >-
                  lockfs broke the deadlock by failing one request with EDEADLK. Programs that take
                  several locks must take them in the same order. Run lockfs deadlocks to see the
                  files and processes involved.
                  See lockfs help locks deadlocks.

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
                summary: 'The holder of a fenced lock on 10.0.0.2:7422 was not killed in time'
                description: >-
                  The guard could not confirm that the holder and its writers were dead before the
                  lock became available, so two holders may have run at once. That host's log names
                  the lock and what was still running.
                  See lockfs help fencing the-watchdog.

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
                summary: 'An older version or a missing host is blocking the upgrade of cluster lockfs'
                description: >-
                  Some hosts run a version of lockfs that supports a higher format level than the
                  cluster uses. Run lockfs upgrade to see which hosts are blocking it.
                  See lockfs help upgrading format-levels.
