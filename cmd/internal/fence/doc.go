// Package fence is the daemon's side of fencing. Its [Client] implements lockd.Guard: it determines
// which processes hold a fenced lock, tells the guard process (package guard) about them and about
// the lease, and replaces a guard that is killed or hangs. See cmd/manual/fencing.md for the user's
// view.
//
//	lockd.Host ──► Client ── socket in the data directory ──► guard ──► watchdog
//
// Where to find what:
//
//   - the methods that lockd calls: client.go
//   - finding a holder's processes: processes.go, children.go
//   - the connection to the guard: guard_link.go; stopping holders if it fails: backup.go
//   - the default fence, which has a guard of its own: default_guard.go, table_file.go, table_name.go
//   - whom it would terminate: victims.go
//   - the standby, which runs that guard if the daemon's container crashes: standby*.go
//   - reloads: handover.go; the end of the guards when the daemon stops: stop.go
//   - which fences this host supports: capability.go, status.go
//   - the cgroups and commands configured for fenced paths: writers.go
package fence
