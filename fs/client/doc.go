// Package client locks the files of a lockfs mount from Go. A lock excludes other processes on all
// hosts of the cluster.
//
//	l, err := client.Lock(ctx, "/locks/db/orders", client.EX) // waits; ctx ends the wait
//	if err != nil {
//		return err
//	}
//	defer l.Unlock()
//
// Get the package with `go get github.com/lockfs/lockfs/fs/client`. It talks only to the mount,
// through files, ioctl(2) and epoll(7). So there is no connection to open or to close, and a
// process that ends releases its locks.
//
//   - [Locks] gives an application one lock per key, such as an order ID, with a timeout and a TTL.
//   - [Lock] waits for a lock, and [TryLock] fails if the lock is busy.
//   - [LockSlot] lets N processes work at a time.
//   - [LockReentrant] is for functions that take the same lock and call each other.
//   - [HeldLock.Value] and [HeldLock.SetValue] read and replace the value, which is the contents of
//     the locked file. All hosts see it.
//   - [HeldLock.Convert] changes the mode, for example from EX to PR, without releasing the lock.
//   - [Update] changes several values of a directory. Either all of them change or none.
//   - [Campaign] elects a leader, and [Observe] names the leader to other processes.
//   - [Watch] reports the events of locks, values and names on any host.
//
// # When a lock is lost
//
// A lock can end before Unlock is called. That happens when an operator takes it away, when the
// daemon ends, and when the host has no contact with the cluster for longer than its lease. The
// lease is the time for which a host may use its locks without hearing from the cluster.
//
// [HeldLock.Lost] reports the loss at once, and the process must then stop its work:
//
//	select {
//	case <-l.Lost():
//		return l.Err()
//	case <-l.Blocked(): // another process waits for the lock
//	case job := <-jobs:
//	}
//
// [HeldLock.Context] gives the work time to stop. Its context ends 2 seconds before the lease does,
// even if the daemon is stopped. If the work stops within those 2 seconds, it has stopped before
// the cluster gives the lock of a failed host to another host.
//
//	ctx, cancel := l.Context(ctx)
//	defer cancel()
//	return work(ctx)
//
// A process that was paused learns of the loss too late. So send [HeldLock.Token] with each write
// to another system, and let that system refuse a token that is lower than the highest it has seen.
//
// # Locks that outlive their process
//
// The flag ioc.Persistent, given to Lock or Convert, makes a lock persistent. Such a lock stays
// when its process ends, when its host fails, and when [HeldLock.Leave] is called. It is then an
// orphan lock. Unlock releases it as usual. Note that a deferred Unlock also runs during a panic.
//
// Lock with the flag ioc.Adopt takes over an orphan lock of the same mode, on any host and without
// waiting. The error matches [ErrNoOrphanLock] if there is no orphan lock, and [ErrBusy] if it has
// another mode. Give both flags to keep the adopted lock persistent. [LockSlot] accepts both flags
// too, for a slot that a host keeps through a reboot. The page cmd/manual/locks.md has the details.
//
// # Goroutines
//
// Each call takes a lock of its own, so two goroutines exclude each other like two processes.
//
// That holds for directories too: an exclusive lock on a directory keeps other goroutines from
// locking the files below it. The goroutine that has locked a directory may itself lock below it,
// and one that has locked a file may lock the directory above. Any other goroutine may do the same
// if it uses the context that [LockReentrant] returned for the first lock.
//
// The search for deadlocks sees only processes, and not goroutines. If two processes wait for each
// other's locks, one request fails with [ErrDeadlock] after 10 seconds (the daemon's
// --deadlock-wait), even if other goroutines would release the locks later. To prevent that, give
// such requests the flag ioc.NoDlckWt.
//
// The package starts one goroutine that serves all waits and channels of the process, and a few for
// each mount that follow the lease. They end when the last lock is released.
//
// # Tests and other systems
//
// [NewFakeLocks] returns a stand-in for [Locks] that needs no mount. The package also compiles on
// macOS and Windows, where the stand-in works and everything else fails with [ErrUnsupported].
//
// # Mounts
//
// The mount may have the lock or posix view, but [Locks] needs the lock view. It may also be a bind
// mount of a part of the tree, as in a container. The pages cmd/manual/locks.md and
// cmd/manual/values.md describe locks, tokens and values in general.
package client
