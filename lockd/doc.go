// Package lockd is one host's part of the lock manager. It connects the file system, the lock table
// of the host (lockd/internal/table) and the replicated state (lockd/state), which it changes
// through the log that package cluster keeps.
//
//	fs ── Lock Convert Release Commit … ──► Host ──► table   the locks of this host's processes
//	 ▲                                       │  ▲
//	 │                                       │  └── Applied ◄── cluster ◄──┐  changes of the state
//	 └── grants, answers, notices ───────────┤                             │
//	                                         └── Log.Propose ──► cluster ──┘  commands for the log
//
// The Go API of this package has no compatibility promise.
//
// # Main types
//
// A [Host] is the lock manager of this daemon; there is one for all its mounts. A [Lock] is the
// lock of one open descriptor, allocated inside the handle that fs keeps for the descriptor. A
// [Call] is the caller of an operation. A [notice.Notice] is one line of an event stream; a lock's
// [notice.Listener] gets the notices of the lock.
//
// # Where things are
//
//	a process requests a lock                     lock_request.go
//	a blocked request sleeps; it is woken         lock_wait.go; lock_wakeup.go
//	a lock is released or lost; it expires        lock_release.go; lock_ttl.go
//	a lock outlives its process, and is adopted   persistent.go
//	a lock is fenced; its holder is ended         fence*.go, guard.go; holder_end.go
//	a value is committed                          value_commit.go
//	a command is proposed                         command_execute.go, then command_proposer.go
//	a command is answered                         command_answers.go
//	an entry or snapshot of the log is applied    apply_entry.go, apply_snapshot.go
//	a session is opened, renewed, and lost        session_*.go, ticker.go
//	locks and waits are reported to the cluster   reporter.go, report_*.go
//	a deadlock is confirmed and ended             deadlock.go, self_deadlock.go
//	a program reads notices                       notifier.go, then package notice
//	the next daemon takes over                    handover.go, then handover_*.go
//	a host shuts down                             host_shutdown.go
//	the parts of a Host are connected             host_parts.go
//
// # What blocks
//
// The methods that take a [Call] may wait. Before the first wait
// they call Call.Park, once. Release, Token, listings, reads of [Host.View] and grants from the
// cache never wait. Only a request for a lock can wait without a limit. Other operations end after
// Config.OpTimeout with [ErrNoQuorum].
//
// # Commands
//
// A command gets the next number of the session and goes to the log, in one entry with the commands
// that wait at the same time. It is answered when this host applies that entry. After a failed
// proposal the host proposes all unanswered commands again; the state applies each number once. A
// command that is not answered when its session ends is repeated in the next session, unless it
// needs a lost lock.
//
// # The lease
//
// The host may act on its locks until its lease ends. The lease counts from the moment at which the
// host sent the last renewal that it has itself applied, and is 2.5% shorter than the session's
// time to live. It is timed by CLOCK_BOOTTIME. In its second half the host is in jeopardy and
// grants nothing from its cache. At its end all locks are lost, and the host opens a new session.
// [Host.CheckLock] reads the clock itself, so a host that was stopped does not answer from an old
// state.
//
// # Locking order
//
// One mutex, core.mu, guards the table, the locks and all parts of a Host. It is held for
// microseconds, and never during I/O, a look at a process, or anything else that may block. The
// exception is a suspended host: [Host.Suspend] keeps the mutex for the whole handover, so that
// nothing changes. The only callbacks under the mutex are those that say so, such as Guard.Check
// and Call.Idle. Notices go out after it was released, by one goroutine at a time and in the order
// of the events. observers.mu is locked before core.mu, and the mutex of notice.Hub after it.
//
// mutex.go has the two ways to release core.mu, and the assertions by which a function states that
// its caller must hold it, or must not. The tests of this package check them.
package lockd
