// Package run is `lockfs run`: it takes a lock, runs a command, and releases the lock when the
// command ends, as flock(1) does. It adds the six modes, request flags and tokens. It also reacts
// to two events that flock(1) ignores: another request waits for the lock, and the lock is lost.
//
//	open PATH ─► request the lock ─► start CMD ─► exit code of CMD
//	                                    ▲
//	signals to run ─────────────────────┤ forwarded
//	poll(2) POLLPRI: a request waits ───┤ signal of --on-blocking
//	poll(2) POLLERR: the lock is lost ──┤ signal of --on-loss, then SIGKILL
//	the lease is about to end ──────────┘ the same
//
// CMD inherits the descriptor of the lock, unless -o is given. The lock is then held until the last
// process that inherited it has ended.
//
// Where to find what:
//
//   - the command and its flags: command.go, options.go, flag_values.go, request_flags.go
//   - the spellings of flock(1), and the use of flock(2): like_flock.go
//   - taking the lock: lock.go, paths.go, blocked_signals.go; the message about its holders:
//     holders.go; waiting through an outage: outage_wait.go
//   - a lock on a range of bytes: byte_range.go
//   - running the command: child.go; signals, loss of the lock and exit code: package
//     internal/supervise
//   - --reentrant: reentrant.go, enclosing_runs.go
//   - --persistent, --adopt: persistent.go, delayed_signals.go
//   - --once-per: schedule.go, once_per.go, job_file.go; the calendar is in package internal/period,
//     and the format of the file in package lockd/job
//   - --max-outage: max_outage.go; `lockfs hold`: hold.go, hold_messages.go and owner.go; both use
//     terms.go
//   - --slots: semaphore.go; the algorithm is in package fs/client
package run
