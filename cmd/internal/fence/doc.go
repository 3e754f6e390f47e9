// Package fence is the daemon's side of fencing. Its [Client] implements lockd.Guard: it finds out
// which processes are the holder of a lock, tells the guard process (package guard) of them and of
// the lease, and replaces a guard that is killed or hangs. Its manual is cmd/manual/fencing.md.
//
//	lockd.Host ──► Client ── socket in the data directory ──► guard ──► watchdog
//
// Where to find what:
//
//   - what lockd calls: client.go; the processes of a holder: processes.go, children.go
//   - the connection to the guard: guard_link.go; from one daemon to the next: handover.go
//   - what this host can do: ability.go; its settings: writers.go; what it reports: status.go
package fence
