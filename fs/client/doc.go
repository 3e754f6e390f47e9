// Package client provides distributed locks for Go programs, through a lockfs mount. A lock
// excludes other processes on every host of the cluster.
//
//	orders, err := client.OpenLocks("/locks/orders", client.LocksOptions{})
//	if err != nil {
//		return err
//	}
//	return orders.Do(ctx, orderID, client.LockOptions{Timeout: 5 * time.Second},
//		func(ctx context.Context, lock *client.KeyLock) error {
//			return charge(ctx, orderID, lock.Token())
//		})
//
// Install the package with `go get github.com/lockfs/lockfs/fs/client`. It talks only to the mount,
// through files, ioctl(2) and epoll(7), so there is no connection to open or close, and a process
// that exits releases its locks automatically.
//
// # Which API to use
//
// In an application, use [Locks] and [Slots]. They accept any string as a key, clean up their
// files, have fakes for tests, and work like the Python and Node.js packages:
//
//   - [Locks.Do] locks one key, such as an order ID, [Locks.DoAll] several, and [Locks.DoTree]
//     all of them.
//   - [LockOptions] choose one of the six modes, a timeout, a TTL and deadlock detection.
//   - [KeyLock.Value] and [KeyLock.SetValue] read and replace the value, which is the contents of
//     the key's file and is visible on all hosts. [Locks.Watch] follows it, and [KeyLock.Valid]
//     says whether the last holder finished its work.
//   - [KeyLock.Blocked] tells a holder that somebody wants its lock, and [KeyLock.Convert] changes
//     the mode without releasing it.
//   - [Locks.Lead] elects a leader, and [Locks.Observe] tells other processes who that is.
//   - [Locks.LeadWithTTL] replaces a leader that stops calling [KeyLock.Renew].
//   - [Locks.Register] lists a member of a service. [Locks.ObserveAll] follows a directory's members,
//     and [Locks.WatchAll] all of its values.
//   - [Locks.Status] says who holds a key, and how many wait.
//   - [Slots.Do] lets at most N holders work at a time.
//
// Use the functions that take a path in a tool that is given a file's name, on a mount with the
// posix view, or for what only they can do:
//
//   - [Lock], [TryLock] and [LockSlot] accept every flag of package ioc, as for a persistent lock.
//     [HeldLock.FD] and [Inherited] pass a lock to a child process.
//   - [LockReentrant] lets nested function calls take the same lock.
//   - [Update] changes several values in a directory atomically.
//   - [Watch] reports each event on locks, values and names.
//   - [Campaign] and [Observe] hold an election by path. Like Watch, they end if the daemon restarts.
//   - [FollowFile], [FollowValues] and [FollowMembers] outlast an outage, and tell you its reason.
//
// Both kinds of call take the same locks. [KeyName] returns the file name for a key.
//
// # In a server
//
// Share one Locks among all handlers, and pass each request's context to Do, so that a client that
// disconnects stops waiting. Set LocksOptions.Lazy if the server may start while the daemon is down.
//
// All keys and slots on a mount share two descriptors and two threads, however many are held or
// awaited. These stay for a second after the last release, during which umount fails with EBUSY.
// Each lock by path has a descriptor of its own, and needs a thread while its conversion waits.
//
// For a directory per tenant, call OpenLocks in the handler, with Lazy and the tenant's KeyName as
// the last part of the path. All Locks for one path take the same locks. Each checks the directory
// once, which costs about half as much as a lock, so keep those of busy tenants.
//
// In a controller, give Lead the context from signal.NotifyContext: on SIGTERM, it keeps the lock
// until your function has returned.
//
// # When a lock is lost
//
// A lock can be lost before Unlock is called: an operator revokes it, the daemon exits, or the host
// is partitioned from the cluster for longer than its lease. The lease is how long a host may keep
// using its locks without hearing from the cluster.
//
// [Locks.Do] then cancels its function's context, and returns an error that matches [ErrLost]. For
// a lock by path, [HeldLock.Lost] reports the loss, and the process must then stop its work:
//
//	select {
//	case <-l.Lost():
//		return l.Err()
//	case <-l.Blocked(): // another process is waiting for the lock
//	case job := <-jobs:
//	}
//
// [HeldLock.Context] gives the work time to stop. Its context is canceled 2 seconds before the
// lease expires, even if the daemon hangs. Work that stops within those 2 seconds has finished
// before the cluster gives a failed host's lock to another host.
//
//	ctx, cancel := l.Context(ctx)
//	defer cancel()
//	return work(ctx)
//
// After a revocation or a shutdown, the next holder waits for Unlock, for at most a second.
// It does not wait for a lock that was requested with a TTL, or as a persistent one.
//
// A process that was paused learns of the loss too late. To be safe against that, send the fencing
// token, [HeldLock.Token], with each write to another system, and have that system reject any token
// lower than the highest it has seen.
//
// If the daemon is frozen, a request returns 0.25 seconds after its context is done, and [TryLock]
// fails with [ErrDisconnected] after 15 seconds. Persistent requests, [HeldLock.Convert] and the
// calls that read or write a held lock's value wait for the daemon.
//
// # Locks that outlive their process
//
// Pass the ioc.Persistent flag to Lock or Convert to make a lock persistent. A persistent lock
// survives the exit of its process, the failure of its host, and a call to [HeldLock.Leave]. It
// then becomes an orphan lock. Unlock releases it as usual; note that a deferred Unlock also runs
// during a panic.
//
// Pass the ioc.Adopt flag to Lock to take over an orphan lock of the same mode, from any host and
// without waiting. The error matches [ErrNoOrphanLock] if there is no orphan lock, and [ErrBusy] if
// it has a different mode. Pass both flags to keep the adopted lock persistent. [LockSlot] accepts
// both flags too, so that a host can keep its slot across a reboot. See cmd/manual/holds.md for
// details.
//
// # Goroutines
//
// Each call takes a separate lock, so two goroutines exclude each other just as two processes do.
//
// This applies to directories too: an exclusive lock on a directory keeps other goroutines from
// locking the files below it. A key gets past that lock only as a sublock of a [DirectoryLock], or
// with the context of that very lock: the one from [Locks.DoTree], [Locks.DoDirectory],
// [LockReentrant] or the lock's Context method. Both paths must spell the directory alike. A
// directory that is locked as a key of its parent admits nobody. A request that waits for a lock
// above or below it that its own goroutine has taken fails with [ErrDeadlock] within 10 seconds.
//
// Among locks by path, the goroutine that locked a directory may itself lock files below it, and
// one that locked a file may lock the directory above. Other goroutines may do the same if they use
// the context that LockReentrant returned for the first lock.
//
// Deadlock detection sees only processes, not goroutines. If two processes wait for each other's
// locks, one request fails with [ErrDeadlock] after 10 seconds (the daemon's --deadlock-wait), even
// if other goroutines would eventually release the locks. To prevent that, pass the ioc.NoDlckWt
// flag with such requests. Requests of [Locks] are exempt unless you set DetectDeadlocks.
//
// The package starts one goroutine that serves all waits and channels of locks by path, and a few per
// mount. They exit within a second after the last lock is released.
//
// # Tests and other systems
//
// [NewFakeLocks] and [NewFakeSlots] return in-memory fakes that need no mount. The package also
// compiles on macOS and Windows, where the fakes work and everything else fails with
// [ErrUnsupported].
//
// # Mounts
//
// The mount may use the lock view or the posix view, but [Locks] and [Slots] require the lock view.
// It may also be a bind mount of part of the tree, as in a container. cmd/manual/locks.md and
// cmd/manual/values.md describe locks, tokens and values in general.
//
// [Locks], [Slots] and the Follow functions need lockfs 0.13 at format level 6. They check that
// along with their directory, and fail with [ErrOldDaemon].
package client
