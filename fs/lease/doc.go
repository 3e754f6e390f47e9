// Package lease gives a lock holder the deadline by which it must have stopped its work. It detects
// that the deadline has arrived without needing a reply from the daemon, which may be hung.
//
//	last renewal ──────────────────────┬─ grace ─┬─ 2.5% ─┬─ 2.5% ─┬─► another host gets the lock
//	                           Await returns  deadline  lease ends  session ends
//
// The first margin leaves time to terminate the work, and the second allows for clock drift.
// `lockfs run` and package fs/client use this package.
//
// The Go API of this package has no compatibility promise.
package lease
