# Alert rules for lockfs. See lockfs help monitoring for how to use them and which ones to tune.
groups:
  - name: lockfs
    rules:
      - alert: LockfsHostDown
        expr: up{job=~"lockfs.*"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is not responding'
          description: >-
            The daemon or its machine is down or unreachable. Its locks stay held until its session
            expires, and no locks can be granted without a majority of the voters. Start the daemon,
            or, if the host is permanently gone, run lockfs leave NAME on another host.
            See lockfs help production failure-modes.

      - alert: LockfsNoLeader
        expr: max by (job) (lockfs_leader_known) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: 'Cluster {{ $labels.job }} has no leader'
          description: >-
            A majority of the voters is down or unreachable. No locks can be granted, and held locks
            are lost when their sessions expire. Start the hosts that lockfs hosts shows as failed.
            See lockfs help production between-hosts.

      - alert: LockfsNoFailureTolerance
        expr: >-
          max by (job) (lockfs_failure_tolerance) == 0
          and max by (job) (sum by (job, instance) (lockfs_hosts)) >= 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Cluster {{ $labels.job }} cannot tolerate another failure'
          description: >-
            The cluster is working, but will lose quorum if one more voter fails. Do not reboot any
            voter. Start the voters that lockfs hosts shows as failed or stopped, or add hosts that
            can vote.
            See lockfs help production which-hosts-vote.

      - alert: LockfsHostInJeopardy
        expr: sum by (job, instance) (lockfs_session_state{state=~"jeopardy|lost"}) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot reach its cluster'
          description: >-
            The host cannot renew its session, so it grants no locks and loses the ones it holds.
            Check its network, its disk and the daemon's log.
            See lockfs help troubleshooting locks-are-lost.

      - alert: LockfsSessionLost
        expr: increase(lockfs_sessions_lost_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has lost its session and all its locks'
          description: >-
            The host was unreachable, paused or overloaded for longer than --session-ttl. Programs
            that held locks on it received errors, so check that they are still running.
            See lockfs help troubleshooting locks-are-lost.

      - alert: LockfsDiskNearlyFull
        expr: lockfs_disk_left_bytes < 1024 * 1024 * 1024
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left'
          description: >-
            When this reaches 0, the host refuses new files and values (ENOSPC), and so do all other
            hosts if no other voter can become leader. Free up space on the disk that holds the data
            directory.
            See lockfs help production on-one-host.

      - alert: LockfsDiskError
        expr: lockfs_disk_error == 1
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot write its log'
          description: >-
            The host cannot participate in the cluster until its disk works again. The disk-error
            line of lockfs status gives the reason.
            See lockfs help production on-one-host.

      - alert: LockfsSlowDisk
        expr: max by (job, host) (lockfs_disk_slow) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.host }} is slow'
          description: >-
            Syncs of its log keep taking 0.5 s or more. That delays locks, and slower ones make
            hosts lose them. Move the data directory to a faster disk, or away from other writers.
            See lockfs help production slow-disks.

      - alert: LockfsStateDiffers
        expr: lockfs_state_differs > 0
        labels:
          severity: critical
        annotations:
          summary: 'The state on {{ $labels.instance }} has diverged from another host'
          description: >-
            The two hosts may grant the same lock. The differs-from line of lockfs status names the
            other host.
            See lockfs help recovery recover-a-host-whose-state-differs.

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
            At 95%, only root can create files or grow values; other users get ENOSPC. Remove
            unneeded files, or start a host with a higher --max-nodes or --max-bytes.
            See lockfs help settings limits.

      - alert: LockfsCertificateEnds
        expr: lockfs_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          description: >-
            Once it expires, the other hosts will reject this one. Create a new certificate with
            lockfs cert host and replace the old one. You do not need to restart the daemon.
            If the daemon's log says that a CA expires, renew that first.
            See lockfs help security use-your-own-certificates.

      - alert: LockfsJobNeedsAttention
        # Ignore partitioned hosts, which still report stale outcomes.
        expr: >-
          max by (job, state, uid) (
            lockfs_jobs{state=~"failed|interrupted|overdue"} unless on (job, instance) lockfs_leader_known == 0
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: >-
            Scheduled jobs of user {{ $labels.uid }} in {{ $labels.job }}:
            {{ $value }} {{ $labels.state }}; list them with lockfs jobs --check --quiet /locks
          description: >-
            Run that command on any host, as root or as that user. lockfs jobs --history FILE shows
            a job's recent runs. The alert clears when the job starts again, unless it is overdue.
            To retire a job, remove its file.
            See lockfs help cron did-it-run.

      - alert: LockfsServiceDown
        # Ignore partitioned hosts, which still report stale members.
        expr: >-
          max by (job, uid) (
            lockfs_services{state="down"} unless on (job, instance) lockfs_leader_known == 0
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            Services of user {{ $labels.uid }} in {{ $labels.job }}: {{ $value }} without a listed
            member; list them with lockfs services --check --quiet /locks
          description: >-
            Run that command on any host, as root or as that user. It shows which members are
            failing, silent or in maintenance. To retire a service, remove its directory.
            See lockfs help monitoring services.

      - alert: LockfsLongWait
        expr: lockfs_longest_wait_seconds > 3600
        labels:
          severity: info
        annotations:
          summary: 'A request on {{ $labels.instance }} has been waiting for {{ $value | humanizeDuration }}'
          description: >-
            The lock's holder may be hung, or the wait may be intentional. On that host, run lockfs
            ls to list the locks and requests, and lockfs why PATH to find the holder.
            See lockfs help troubleshooting a-lock-request-hangs.

      - alert: LockfsDeadlocks
        expr: increase(lockfs_deadlocks_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Processes on {{ $labels.instance }} deadlocked'
          description: >-
            lockfs broke the deadlock by failing one request with EDEADLK. Programs that take
            several locks must take them in the same order. Run lockfs deadlocks to see the files
            and processes involved.
            See lockfs help locks deadlocks.

      - alert: LockfsLateKill
        expr: increase(lockfs_fence_late_kills_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: 'The holder of a fenced lock on {{ $labels.instance }} was not killed in time'
          description: >-
            The guard could not confirm that the holder and its writers were dead before the lock
            became available, so two holders may have run at once. That host's log names the lock
            and what was still running.
            See lockfs help fencing the-watchdog.

      - alert: LockfsUpgradeIncomplete
        expr: max by (job) (lockfs_format_level_readable - lockfs_format_level) > 0
        for: 1d
        labels:
          severity: info
        annotations:
          summary: 'An older version or a missing host is blocking the upgrade of cluster {{ $labels.job }}'
          description: >-
            Some hosts run a version of lockfs that supports a higher format level than the cluster
            uses. Run lockfs upgrade to see which hosts are blocking it.
            See lockfs help upgrading format-levels.
