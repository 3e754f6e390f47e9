// Package supervise runs the command of `lockfs run`, and kills it and all its descendants before a
// lost lock can be granted to anyone else. It uses two processes in different process groups, so
// that this still works if either is stopped or killed. Each watches the lease independently and
// keeps the lock open.
//
//	supervisor   the process that the user started; handles signals, messages and the exit code
//	   │ ▲       a socket; EOF tells each that the other has died
//	   ▼ │
//	 reaper      this program, re-executed; the parent of the command and of its orphaned
//	   │         descendants
//	   │
//	 command     in a process group that it does not lead, so that it can call setsid(2)
//
// With a controlling terminal, the command stays in the caller's process group, as under flock(1),
// so that job control just works. A third process, the listener, then reports which signals that
// group receives. Without a terminal, the command gets a new group.
//
// If the lock is lost or its deadline is near, whichever process notices first tells the other. The
// reaper sends the --on-loss signal, and both send SIGKILL after the grace period. If either
// process dies, the other kills the command immediately. If both die, the kernel kills the command,
// along with its process group if that is a new one.
//
// With --max-outage the lock is keyed, and a loss only starts a countdown: see [Reclaimer]. With
// --keep-output the command writes to pipes, which the supervisor forwards: see [Capture].
//
// `lockfs register` and `lockfs watch` run their commands below the same reaper, but without a lock:
// see [Child].
//
// If the supervisor is the main process of a systemd service, it stays so, because it must get the
// service's signals and outlive the command. It stands in for the command instead:
//
//   - the command's notifications are sent in the supervisor's name: see notifier.go
//   - the variables that name the supervisor name the command: see activator.go
//   - a process that the command names with MAINPID= takes its place: see main_process.go
//   - signals go to the command alone, and one that kills it kills the supervisor: see service.go
//   - the wait for the lock does not count against the service's timeouts: see [Standby]
//
// A nested supervisor sees the outer one as its service manager, so this works at any depth.
//
// The main loops of both processes never access the mount, because that blocks while the daemon is
// stopped. Other goroutines make those calls.
//
// The reaper runs from this package's init function, and the command cannot start before it does.
// The package therefore has few imports, so that it is initialized before most of the program.
package supervise
