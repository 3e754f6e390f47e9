// Package queue decides which lock requests on one resource are granted. A [Queue] tracks the
// granted locks and waiting requests of a resource. A [Mode] is one of the six lock modes.
//
// The package is pure: it uses no clocks, goroutines or I/O, and its output never depends on map
// iteration order. It is used at two levels, with different kinds of holder:
//
//   - In the replicated state (lockd/state) the holders are hosts. Every host may hold an intent on
//     the root.
//   - In a host's lock table (lockd/internal/table) the holders are open descriptors, sometimes
//     thousands of them. There, [Queue.TryGrant] and [Queue.Release] are the hot path. They use
//     counts instead of scanning the holders, and do not allocate in the steady state.
//
// A request takes one of these paths:
//
//	          Request                      Convert
//	             │                            │
//	grantable? ──┼── yes ──► granted ◄── yes ─┼── grantable?
//	             │ no         │  ▲            │ no
//	             ▼            │  │            ▼
//	        wait queue        │  └──── conversion queue
//	             │            ▼               │ first
//	             └──────► Release, Lower, Cancel, SetCeiling and
//	                      SetOwn check the waiting requests again:
//	                      first the conversions, then the wait queue
//
// The Go API of this package has no compatibility promise.
//
// # Rules
//
// The rules are those of OpenVMS (System Services: $ENQ, "Programming Concepts", chapter
// "Synchronizing Access to Resources") as Linux implements them in fs/dlm/lock.c, function
// _can_be_granted, whose comments number them 6-3 to 6-11. They are implemented in grant.go. Where
// lockfs differs, the method's comment says so.
//
//   - A new request is granted immediately if its mode is compatible with every granted lock and no
//     request is waiting. Otherwise it joins the end of the wait queue.
//   - A conversion that is compatible with all other granted locks is granted immediately, even if
//     other requests are waiting, unless QueCvt puts it behind the waiting conversions. Otherwise
//     it waits in the conversion queue, and the holder keeps its lock.
//   - A waiting conversion is granted when it is first in its queue and compatible. A waiting new
//     request is granted when it is first and compatible and no conversion is waiting.
//   - A conversion does not wait behind one that its own lock blocks. The caller applies this rule
//     with [Queue.Promote].
//   - A conversion to a mode that the current mode covers is always granted immediately.
//   - NL is compatible with every mode and overtakes every request. (In VMS a new NL request waits
//     for its turn unless it is expedited.)
//
// # Ceiling
//
// A host can grant only the modes that its host lock covers. This limit is the queue's ceiling. A
// request for a mode above the ceiling waits in order until [Queue.SetCeiling] raises it. In the
// replicated state the ceiling is EX, except during a lock delay. Lowering the ceiling does not
// affect granted locks. [Queue.YieldTo] gives new requests a lower ceiling than conversions.
//
// # Intents
//
// The holder of a lock has an intent (CR or CW) on each ancestor of the resource. Because the root
// may have a hundred thousand of them, granted intents are only counted by mode, not stored
// individually. See [Request.Intent].
//
// # Own entries
//
// An owner's lock on a directory and its locks below that directory do not block each other. Only
// the caller knows about owners, so it lists the locks and requests that must not block a request
// (its "own entries") in [Request.OwnEntries] and [Request.OwnIntents].
//
// # Caveats
//
// A Queue is not safe for concurrent use. Each holder can have only one waiting request. The queue
// supports up to 2^31 locks and as many waiters, and enforces no limits; the host's table and the
// state do that.
//
// Methods panic when misused, for example on a conversion without a lock. The exception is a second
// request from a waiting holder, which only [Queue.Check] detects. The state validates commands
// from the log before it calls this package.
package queue
