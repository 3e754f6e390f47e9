// Package guard is the process that ends the holders of fenced locks. A data directory has at most
// one. A daemon starts it when it needs it, and it ends when it has neither a holder nor a
// connection. So it outlives a daemon that is killed or hands over, and the next daemon connects to
// it again.
//
//	daemon ── leases, holders ──► guard ── at the deadline ──► processes, cgroups, commands
//	       ◄── dead holders ─────       └─ until it is near ─► feeds the watchdog
//
// Nothing that may wait is done under the guard's mutex: the log, the disk and the answers to a
// daemon each have a goroutine. No kill depends on an answer of a mount.
//
// Where to find what:
//
//   - the messages: protocol.go; how a daemon reaches the guard: connect.go
//   - the process and its connections: process.go, requests.go
//   - the holders and their deadlines: guard.go; how they are ended: ending.go, attempt.go
//   - their processes and cgroups: target.go; those that no daemon has named: heirs.go
//   - the watchdog: resetter.go; the files beside the socket: directory.go
//   - the goroutine for work that may wait: worker.go
package guard
