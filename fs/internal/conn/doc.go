// Package conn is a connection to the kernel's FUSE driver. A [Loop] reads the requests of one
// mount, has a fuse.RawFileSystem answer them, and writes notifications to the kernel. It knows
// nothing of locks. Package fusemount makes the mount.
//
//	/dev/fuse ──read──► Loop ──POLL────────────────► Poller
//	    ▲                 │ ──INTERRUPT────────────► cancel channel of the request that it names
//	    │                 │ ──OPEN, READ, SETLK, …─► directHandler ───────┐
//	    │                 └ ──all others───────────► fuse.ProtocolServer ─┴► fuse.RawFileSystem
//	    ├──reply───────────────────────────────────────┘
//	    └──notification── NotifyPoll; invalidation.Queue, in the order of the log
//
// go-fuse's own server refuses POLL, and it hands requests to several readers, so that a later
// request may overtake a RELEASE. lockfs needs POLL, and RELEASE in order. So this package has a
// loop of its own around go-fuse's ProtocolServer.
//
// # One reader
//
// One goroutine at a time holds the reading role. It reads a request, calls the handler and writes
// the reply, all by itself. No request is passed to another goroutine, which keeps requests cheap.
// So a handler must not block. Before a handler waits it calls [Loop.Park]: another goroutine takes
// over the reading role, the handler may then block as long as it needs to, and its reply is
// written when it returns.
//
// Since only the holder of the role reads, a handler that does not park has returned before the
// next request is read. RELEASE relies on this: close(2) does not wait for it, and a try-lock right
// after a close must not find the lock that was closed. So a handler of RELEASE must not park.
// Handlers of LOOKUP and GETATTR get a nil cancel channel, so they may wait only for what ends by
// itself.
//
// # Users take turns
//
// If requests of several users wait, the reader begins one of each user in turn (fairQueue). So a
// request may overtake an earlier one of another user, but never a RELEASE.
//
// # Waiting for invalidations
//
// Some invalidations block in the kernel: INVAL_ENTRY while the kernel holds the directory's lock
// for a request of this mount, INVAL_INODE of pages while a cached READ is unanswered.
// [Loop.Invalidations] writes them from a goroutine of its own, so no request waits for them. A
// reply that must not overtake the invalidations of a change that it shows waits for them with a
// time limit: see [invalidation.Queue.Wait].
//
// A daemon that is killed during such a write must not leave its clients hanging: see
// directoryNotifier, and abortGuard in package fusemount.
//
// # Handing over
//
// A Loop of another process can go on with a mount, while programs have files open and wait for
// locks. [Suspend] stops the loops of a host. It stops one kind of requests after the other, since
// a notification may wait in the kernel for a request:
//
//	requests for locks are put aside ─► those begun before have ended or are idle
//	  ─► no notification begins any more ─► all requests are put aside
//	  ─► the last handlers end ─► the reader stops
//
// An idle handler waits for something such as a lock, and has changed nothing. So its request can
// be handled again from the beginning: see [Loop.SetIdle]. The file system must see to it that
// nothing is given to such a handler during a suspension. Then either [Loop.Resume] lets the loop
// go on, or [Loop.Export] describes it, [TakeOver] makes the next one from that, and [Loop.Abandon]
// ends the old one.
//
// # Ending
//
// Serve returns after an unmount, after an abort and after [Loop.Close]. All goroutines have ended
// then and every handler has returned. The kernel sends no RELEASE for files that were open when
// the connection ended, so a file system releases its handles in RawFileSystem.OnUnmount, which is
// called last. An OPEN whose reply cannot be delivered has no RELEASE either: see [OpenObserver].
package conn
