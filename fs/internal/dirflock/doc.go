// Package dirflock keeps programs from taking an exclusive flock(2) on a directory of a mount.
//
// The kernel does not forward that call to a FUSE daemon. It grants the lock by itself, and so does
// the kernel of every other host. The only way to stop it is to hold a conflicting lock in the same
// kernel. So before the daemon replies to an OPENDIR, a [Blocker] has a helper process open the
// directory and take a shared lock, which lasts until the last such descriptor is closed.
//
//	program ──OPENDIR──► daemon ──Block──► helper: open(2), flock(LOCK_SH)
//	program ◄──reply──── daemon ◄───────── helper
//	program: flock(LOCK_EX) fails with EWOULDBLOCK, or waits
//
// # Why the lock is shared
//
// Shared locks on two hosts do not conflict, so there is no need to stop them. And in a reload, the
// new daemon's helper can take the lock before the old one releases it.
//
// # Why a process holds it
//
// Nothing can make a blocking flock(2) fail, and the kernel grants it as soon as the helper's lock
// is gone. The helper outlives a daemon that stops or crashes, and kills such waiters before it
// exits. Until then, the daemon logs them. A separate process also has its own limit of
// descriptors, and cannot keep a dying daemon waiting for its own mount.
//
// # Limits
//
// The helper reaches a directory by its path. It fails if the mount point is covered or unmounted,
// or if a daemon without root may not read the directory. The open then succeeds with a warning,
// because most programs that open a directory never lock it.
//
// The helper cannot kill a waiter outside its PID namespace, or stop a program that calls flock(2)
// on a descriptor of a dead mount. If the helper itself is killed, its waiters get their locks.
package dirflock
