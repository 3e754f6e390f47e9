// Package supervise runs the command of `lockfs run` until it ends, and ends it with all its
// descendants before its lock can move. That takes two processes, so that either may be stopped or
// killed. They are in different process groups. Each reads the lease itself and keeps the lock
// open.
//
//	supervisor   the process that the user started: signals, messages, exit code
//	   │ ▲       a socket; its end tells each of the other one's death
//	   ▼ │
//	 reaper      this program again: the parent of the command, and of descendants that lose
//	   │         their parents
//	   │
//	 command     in a group that it does not lead, so that it can call setsid(2)
//
// With a controlling terminal that group is the caller's, as under flock(1), so that job control
// works without any help. A third process, the listener, then tells which signals that group gets.
// Without a terminal the command has a new group.
//
// If the lock is lost or its deadline is near, the process that notices it tells the other one. The
// reaper sends the signal of --on-loss, and both kill after the grace. If one of the two dies, the
// other one kills at once. If both die, the kernel kills the command, and its group if
// that is a new one.
//
// With --max-outage the lock has a key, and a loss only starts a countdown: see [Keeper]. With
// --keep-output the command writes to pipes, which the supervisor copies: see [Capture].
//
// The loops of both processes make no call on the mount, which blocks while the daemon is stopped.
// Other goroutines make these calls.
//
// The reaper runs in this package's init function, and the command waits for its start. So this
// package imports little, and is initialized before most of the program.
package supervise
