// Package lease tells the holder of a lock when its work must have ended. It needs no answer of the
// daemon to know that time is up, since the daemon may be stopped.
//
//	last renewal ──────────────────────┬─ grace ─┬─ 2.5% ─┬─ 2.5% ─┬─► another host gets the lock
//	                           Await returns  deadline  lease ends  session ends
//
// The first margin is for ending the work, the second one for clocks that run at different rates.
// `lockfs run` and package fs/client use this package.
//
// The Go API of this package has no compatibility promise.
package lease
