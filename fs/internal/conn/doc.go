// Package conn manages a connection to the kernel's FUSE driver. A [Loop] reads one mount's
// requests, dispatches them to a fuse.RawFileSystem, and writes notifications to the kernel. It
// knows nothing about locks. The mount itself is created by package fusemount.
//
//	/dev/fuse ──read──► Loop ──POLL────────────────► Poller
//	    ▲                 │ ──INTERRUPT────────────► cancel channel of the request that it names
//	    │                 │ ──OPEN, READ, SETLK, …─► directHandler ───────┐
//	    │                 └ ──all others───────────► fuse.ProtocolServer ─┴► fuse.RawFileSystem
//	    ├──reply───────────────────────────────────────┘
//	    └──notification── NotifyPoll; invalidation.Queue, in the order of the log
//
// go-fuse's own server rejects POLL, and uses several readers, so a later request can overtake a
// RELEASE. lockfs needs POLL and in-order RELEASE, so this package runs its own loop around
// go-fuse's ProtocolServer.
//
// # One reader
//
// One goroutine at a time holds the reading role. It reads a request, calls the handler and writes
// the reply. Requests are never passed between goroutines, which keeps them cheap, but means that a
// handler must not block while it holds the role. A handler that needs to wait first parks, by
// calling [Loop.Park]. Another goroutine then takes over the reading role, the handler may block
// for as long as it likes, and its reply is written when it returns.
//
// A handler that does not park therefore returns before the next request is read. RELEASE relies on
// this: close(2) does not wait for it, yet a try-lock right after a close must find the lock free.
// So RELEASE handlers must not park. LOOKUP and GETATTR handlers get a nil cancel channel, so they
// may wait only for things that are certain to finish.
//
// # Fairness between users
//
// When several users have requests pending, the reader serves the users round-robin (fairQueue). A
// request may therefore overtake an earlier one from another user, but never a RELEASE.
//
// # Waiting for invalidations
//
// Some invalidations block in the kernel: INVAL_ENTRY while the directory is locked for one of this
// mount's requests, and INVAL_INODE with pages while a cached READ is pending. [Loop.Invalidations]
// writes them from a dedicated goroutine, so that they do not block requests. A reply that reveals
// a change must not overtake that change's invalidations, so it waits for them, with a timeout: see
// [invalidation.Queue.Wait].
//
// If the daemon is killed during such a write, its clients must not hang: see directoryNotifier,
// and aborter in package fusemount.
//
// # Reloads
//
// A Loop in another process can take over a mount while programs have files open and are waiting
// for locks. [Suspend] stops a host's loops in stages, because a notification can be blocked in the
// kernel until some request completes:
//
//	new lock requests are deferred ─► those in progress complete or become idle
//	  ─► notifications stop ─► all new requests are deferred
//	  ─► the last handlers return ─► the reader stops
//
// A handler is idle if it is waiting for something such as a lock and has had no side effects, so
// that its request can be replayed from the start: see [Loop.SetIdle]. The file system must ensure
// that nothing is granted to an idle handler during a suspension. Afterwards, either [Loop.Resume]
// restarts the loop, or [Loop.Export] captures its state, [ImportLoop] builds the successor from
// that state, and [Loop.Abandon] stops the old loop.
//
// # Shutdown
//
// Serve returns after an unmount, an abort or [Loop.Close]. By then all goroutines have exited and
// every handler has returned. The kernel sends no RELEASE for files that were open when the
// connection ended, so the file system must release its handles in RawFileSystem.OnUnmount, which
// is called last. Nor is there a RELEASE for an OPEN whose reply could not be delivered: see
// [OpenObserver].
package conn
