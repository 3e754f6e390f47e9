# Alert rules for lockfs. lockfs help monitoring says how to use them, and which ones to adapt.
groups:
  - name: lockfs
    rules:
      - alert: LockfsHostDown
        expr: up{job=~"lockfs.*"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: >-
            The daemon or its machine is down, or the network is cut. Files that it has locked stay locked until its session ends.
            Without a majority of the voting hosts no lock is granted. Start the daemon. If the host is gone for good, run lockfs
            leave NAME on another one.
            See the page Before production of the manual.

      - alert: LockfsNoLeader
        expr: max by (job) (lockfs_leader_known) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: 'The cluster {{ $labels.job }} has no leader'
          description: >-
            A majority of the voting hosts is down or cut off. No lock is granted, and held locks are lost when the sessions end.
            Start the hosts that lockfs hosts shows as failed.
            See the page Troubleshooting of the manual.

      - alert: LockfsNoFailureTolerance
        expr: >-
          max by (job) (lockfs_failure_tolerance) == 0
          and max by (job) (sum by (job, instance) (lockfs_hosts)) >= 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The cluster {{ $labels.job }} tolerates no further failure'
          description: >-
            The cluster works, but stops if one more voter fails. Do not reboot a voter. Start the voters that lockfs hosts shows as
            failed or stopped, or add hosts that may vote.
            See the page Before production of the manual.

      - alert: LockfsHostInJeopardy
        expr: sum by (job, instance) (lockfs_session_state{state=~"jeopardy|lost"}) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} has no contact with its cluster'
          description: >-
            The host cannot renew its session. It grants no locks, and loses those that it has. Check its network, its disk and the
            daemon's log.
            See the page Troubleshooting of the manual.

      - alert: LockfsSessionLost
        expr: increase(lockfs_sessions_lost_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has lost its session, and all its locks'
          description: >-
            The host was cut off, paused or too slow for longer than --session-ttl. Programs that held locks there got errors: check
            that they run.
            See the page Before production of the manual.

      - alert: LockfsDiskNearlyFull
        expr: lockfs_disk_left_bytes < 1024 * 1024 * 1024
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.instance }} has room for {{ $value | humanize1024 }}B more'
          description: >-
            At 0 the host refuses new files and values (ENOSPC), as do all hosts if no other voter can lead. Free space on the disk
            of the data directory.
            See the page Before production of the manual.

      - alert: LockfsDiskError
        expr: lockfs_disk_error == 1
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot write its log'
          description: >-
            The host takes no part in the cluster until its disk works again. The line disk-error of lockfs status has the reason.
            See the page Before production of the manual.

      - alert: LockfsStateDiffers
        expr: lockfs_state_differs > 0
        labels:
          severity: critical
        annotations:
          summary: 'The state of {{ $labels.instance }} differs from that of another host'
          description: >-
            Both may grant the same lock. The line differs-from of lockfs status names the other host.
            See the page Upgrade, backup and recovery of the manual.

      - alert: LockfsTreeNearlyFull
        expr: >-
          max by (job) (lockfs_nodes / lockfs_nodes_limit) > 0.9
          or max by (job) (lockfs_value_bytes / lockfs_value_bytes_limit) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The tree of {{ $labels.job }} has reached {{ $value | humanizePercentage }} of a limit'
          description: >-
            From 95% on only root gets new files or larger values (ENOSPC). Remove files that are not needed, or start a host with a
            higher --max-nodes or --max-bytes.
            See the page Security, permissions and limits of the manual.

      - alert: LockfsCertificateEnds
        expr: lockfs_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}'
          description: >-
            After that the other hosts refuse this one. Make a certificate with lockfs cert host and put it in the place of the old
            one. The daemon needs no restart.
            See the page Set up a cluster of the manual.

      - alert: LockfsJobNeedsAttention
        # A host that is cut off still shows old outcomes, so it does not count.
        expr: >-
          max by (job, state, uid) (
            lockfs_jobs{state=~"failed|interrupted|overdue"} unless on (job, instance) lockfs_leader_known == 0
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Scheduled jobs of user {{ $labels.uid }} in {{ $labels.job }}: {{ $value }} {{ $labels.state }}'
          description: >-
            On any host, lockfs jobs shows which job it is, where it ran and its exit code. The alert clears when the job runs again
            and succeeds. To retire a job, remove its file.
            See the page Scripts and cron jobs of the manual.

      - alert: LockfsLongWait
        expr: lockfs_longest_wait_seconds > 3600
        labels:
          severity: info
        annotations:
          summary: 'A request on {{ $labels.instance }} has waited for {{ $value | humanizeDuration }}'
          description: >-
            The holder of the lock may hang, or the program may wait on purpose. On that host, lockfs ls shows the locks and requests,
            and lockfs why PATH the holder.
            See the page Locks of the manual.

      - alert: LockfsDeadlocks
        expr: increase(lockfs_deadlocks_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Processes on {{ $labels.instance }} got into a deadlock'
          description: >-
            lockfs has ended it: one request got EDEADLK. Programs that take several locks must take them in the same order. lockfs
            deadlocks shows the files and processes.
            See the page Locks of the manual.

      - alert: LockfsLateKill
        expr: increase(lockfs_fence_late_kills_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: 'The holder of a fenced lock on {{ $labels.instance }} was not dead in time'
          description: >-
            The guard did not see the holder or its writers dead when the lock could pass on, so two holders may have worked at once.
            The log of that host names the lock and what was alive.
            See the page Fencing and the watchdog of the manual.

      - alert: LockfsUpgradeIncomplete
        expr: max by (job) (lockfs_format_level_readable - lockfs_format_level) > 0
        for: 1d
        labels:
          severity: info
        annotations:
          summary: 'An older version or a missing host holds the cluster {{ $labels.job }} back'
          description: >-
            Some hosts have a version of lockfs that can do more than the cluster allows. lockfs upgrade names the hosts that are in
            the way.
            See the page Upgrade, backup and recovery of the manual.
