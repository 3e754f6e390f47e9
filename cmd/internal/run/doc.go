// Package run implements `lockfs run`. Like flock(1), it takes a lock, runs a command, and releases
// the lock when the command exits. It adds the six lock modes, request flags and fencing tokens. It
// also reacts to two events that flock(1) ignores: another request waiting for the lock, and the
// loss of the lock.
//
//	open PATH ─► request the lock ─► start CMD ─► exit code of CMD
//	                                    ▲
//	signals to run ─────────────────────┤ forwarded
//	poll(2) POLLPRI: a request waits ───┤ the --on-blocking signal
//	poll(2) POLLERR: the lock is lost ──┤ the --on-loss signal, then SIGKILL
//	the lease is about to expire ───────┘ the same
//
// Unless -o is given, CMD inherits the lock's descriptor. The lock is then held until the last
// process that inherited it has exited.
//
// Where to find what:
//
//   - the command and its flags: command.go, options.go, flag_values.go, request_flags.go
//   - compatibility with flock(1), and the fallback to flock(2): like_flock.go
//   - taking the lock: lock.go, paths.go, new_directory.go, blocked_signals.go; reporting its
//     holders: holders.go; retrying through an outage: outage_wait.go
//   - byte-range locks: byte_range.go
//   - running the command: child.go, grace.go; signals, loss of the lock and exit code: package
//     supervise
//   - --reentrant: reentrant.go, enclosing_runs.go
//   - --persistent, --adopt: persistent.go, delayed_signals.go
//   - --once-per: schedule.go, once_per.go and job_*.go; the calendar is in package
//     internal/period, and the format of the file in package lockd/job
//   - --max-outage: max_outage.go; `lockfs hold`: hold.go, hold_messages.go and owner.go; both use
//     hold_options.go
//   - --slots: semaphore.go; the algorithm is in package fs/client
package run
