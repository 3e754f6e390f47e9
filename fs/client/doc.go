// Package client locks files of a lockfs mount from Go: a lock excludes other processes on all hosts of the cluster.
//
//	l, err := client.Lock(ctx, "/locks/db/orders", client.EX) // waits; ctx ends the wait
//	if err != nil {
//		return err
//	}
//	defer l.Unlock()
//
// Get it with `go get github.com/lockfs/lockfs/fs/client`. It uses the mount alone: files, ioctl(2) and epoll(7). There is no connection to
// set up or to close, and a process that ends releases its locks.
//
//   - [Lock] waits, [TryLock] does not. [LockSlot] lets N processes work at a time.
//   - [HeldLock.Value] and [HeldLock.SetValue] read and replace the contents of the locked file, which all hosts see.
//   - [HeldLock.Convert] changes the mode, for example from EX to PR, without releasing the lock.
//   - [LockReentrant] is for functions that take a lock and call each other.
//   - [Update] changes several values of a directory, all or none.
//   - [Campaign] elects a leader, and [Observe] tells the others of it.
//   - [Watch] tells what happens to locks, values and names on any host.
//
// # When a lock is lost
//
// A lock can end before Unlock: its host loses contact with the cluster for longer than its lease, its daemon ends, or an operator takes it
// away. [HeldLock.Lost] tells the process at once, which must then stop. It may have been paused and learn of it late. So send
// [HeldLock.Token] with each write to another system, and have that system refuse a token lower than the highest it has seen.
//
//	select {
//	case <-l.Lost():
//		return l.Err()
//	case <-l.Blocked(): // another process waits for the lock
//	case job := <-jobs:
//	}
//
// The context of [HeldLock.Context] ends 2 seconds before the lease does, also if the daemon is stopped. Work that stops within that time
// has stopped before another host gets the lock of a failed one.
//
//	ctx, cancel := l.Context(ctx)
//	defer cancel()
//	return work(ctx)
//
// # Locks that outlive their process
//
// With the flag ioc.Persistent, in Lock or Convert, a lock stays as an orphan lock if its process ends, its host fails, or [HeldLock.Leave] is
// called. Unlock releases it, also a deferred one during a panic. Lock with ioc.Adopt takes over an orphan lock of the same mode, on any host
// and without waiting; the error matches [ErrNoOrphanLock] if there is none, and [ErrBusy] if it has another mode. Give both flags to keep the
// lock persistent. [LockSlot] takes both flags for a slot that a host keeps through a reboot. See fs/PERSISTENT.md.
//
// # Goroutines
//
// Each lock stands for itself: two goroutines exclude each other like two processes. One goroutine serves all waits and channels of a process,
// and a few for each mount follow the lease; they end with the last lock.
//
// They also exclude each other through a directory. Like a process, the goroutine that has locked a
// directory can lock below it, and the reverse. So can a call with the context that [LockReentrant]
// returned for the first lock, in any goroutine. A daemon before version 0.4 lets all goroutines in.
//
// The daemon sees processes, not goroutines. If two processes wait for locks of each other, one request gets [ErrDeadlock] after 10 seconds
// (--deadlock-wait), even if other goroutines would release the locks later. Give such requests the flag ioc.NoDlckWt.
//
// # Mounts
//
// The mount may have the view lock or posix, or be a bind mount of a part of the tree, as in a container. Values and tokens behave as the
// manual says of files: see fs/README.md.
package client
