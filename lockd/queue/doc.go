// Package queue decides which requests for one resource are granted. A [Queue] contains the granted
// locks and the waiting requests of a resource. A [Mode] is one of the six lock modes, with the
// rules that relate them.
//
// The package is pure: it has no clock, no goroutine and no I/O, and its output never depends on
// the order of a map. It is used twice, with two kinds of holder:
//
//   - In the replicated state (lockd/state) the holders are hosts. Each of them may hold an intent
//     on the root.
//   - In a host's lock table (lockd/internal/table) the holders are open descriptors, sometimes
//     thousands. There [Queue.TryGrant] and [Queue.Release] are the hot path. They use counts
//     instead of visiting the holders, and allocate nothing once the queue has reached its size.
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
// _can_be_granted, whose comments number them 6-3 to 6-11. Where lockfs differs, the comment of the
// method says so. They are in grant.go.
//
//   - A new request is granted at once if its mode is compatible with every granted lock and no
//     request waits. Otherwise it waits behind the others.
//   - A conversion that is compatible with all other granted locks is granted at once, even if
//     others wait, unless QueCvt puts it behind the waiting conversions. Otherwise it waits in the
//     conversion queue, and the holder keeps its lock.
//   - A waiting conversion is granted when it is first in its queue and compatible. A waiting new
//     request is granted when no conversion waits and it is first and compatible.
//   - A conversion does not wait behind one that its own lock blocks. The caller applies this rule
//     with [Queue.Promote].
//   - A conversion to a mode that the present one covers is always granted at once.
//   - NL is compatible with every mode and overtakes every request. (In VMS a new NL request waits
//     for its turn unless it is expedited.)
//
// # Ceiling
//
// A host can grant no more than its host lock covers. This limit is the ceiling of a queue. A
// request whose mode the ceiling does not cover waits in order until [Queue.SetCeiling] raises it.
// In the replicated state the ceiling is always EX. Locks that are granted stay when the ceiling
// falls below them. [Queue.YieldTo] gives new requests a lower ceiling than conversions.
//
// # Intents
//
// The holder of a lock has an intent (CR or CW) on each ancestor of the resource. The root may have
// a hundred thousand. So a granted intent is not listed, but counted by mode. See [Request.Intent].
//
// # Own entries
//
// An owner's lock on a directory does not block its locks below, and these do not block its lock on
// the directory. Only the caller knows the owners. It names the entries that do not block a request
// in [Request.OwnEntries] and [Request.OwnIntents].
//
// # Caveats
//
// A Queue is not safe for concurrent use. A holder can wait only once in it. It has no limit of its
// own on locks and waiting requests (up to 2^31 of each): the host's table and the state count them
// and refuse.
//
// A caller that breaks the rules of a method has a bug, and the method panics: for example, on a
// conversion without a lock. Only [Queue.Check] finds a second request of a waiting holder. The
// state checks the commands of the log before it calls this package.
package queue
