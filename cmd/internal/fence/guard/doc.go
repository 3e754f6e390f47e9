// Package guard implements the process that kills the holders of fenced locks. A data directory has
// at most one guard. The daemon starts it on demand, and it exits once it has neither holders nor
// connections. It therefore outlives a daemon that is killed or reloaded, and the next daemon
// reconnects to it.
//
//	daemon ── leases, holders ──► guard ── at the deadline ──► processes, cgroups, commands
//	       ◄── dead holders ─────       └─ until it is near ─► feeds the watchdog
//
// Nothing that can block runs under the guard's mutex: logging, disk writes and responses to a
// daemon each have their own goroutine. Killing a holder never depends on a response from a mount.
//
// The default fence has a guard process of its own, which reads the daemon's fence table instead of
// receiving messages. Each daemon starts one, so a reload replaces it.
//
// Where to find what:
//
//   - the default fence: default_guard.go, sweep.go, victims.go
//   - how a standby runs it: standby_process.go
//   - the messages: protocol.go; how a daemon reaches the guard: connect.go
//   - the process and its connections: process.go, requests.go
//   - the holders and their deadlines: guard.go; killing them: termination.go, kill_attempt.go
//   - their processes and cgroups: target.go; finding heirs without a daemon: heirs.go
//   - the watchdog: resetter.go; the guard's files: directory.go
//   - the queue for work that can block: worker.go
package guard
