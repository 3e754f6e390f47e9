// Package table contains one host's lock table. The cluster grants locks to hosts, and the table
// shares the locks of its host out to the open descriptors of its processes. It decides when to ask
// the cluster for more, what to keep cached, and when to release it.
//
//	TryRequest, Request, Convert, Cancel, Release ──►┌───────┐──► Events
//	ApplyChange(change), RestoreView(view) ─────────►│ Table │
//	Tick(now), RenewLease, BeginSession, EndSession ►└───────┘──► Proposals
//
//	Events     granted, refused, blocking, waiting, deadlock, lost …
//	Proposals  Acquire, Release, Cancel, InUse: in this order
//
// The table is pure: it has no clock, no goroutine and no I/O, and its output never depends on the
// order of a map. Its caller, package lockd, makes all calls under one mutex and takes the output
// after each input ([Table.TakeOutput]).
//
// # Where to start
//
//   - Table.TryRequest (grant.go) is the hot path, and Table.Request (request.go) the one that
//     waits.
//   - Table.reconcileHostLock (host_lock.go) decides on the host lock of a resource after every
//     change.
//   - cached_lock_release.go decides when the host gives up a lock that it has cached.
//   - Table.ApplyChange (apply_change.go) receives the decisions of the cluster.
//   - Table.assignToken (token.go) makes the token of a grant.
//   - persistent.go and adopt.go have the locks that outlive their process.
//   - deferred_grants.go divides the grants to a crowd into parts.
//   - pause.go and handover.go have the way from one daemon to the next.
//   - The scripts in testdata show each rule by an example.
//
// # Terms
//
// A [Lock] is the lock of one open descriptor, or its request. A resource is a node of the tree.
// Its queue (package queue) orders the locks of this host. The host lock is what the cluster has
// granted this host of the resource, and is the ceiling of that queue. Acquire commands raise it
// and Release commands lower it. A lock in CR or a stronger mode has an intent, CR or CW, on each
// ancestor of its resource. The ancestor's queue only counts these.
//
// # The path of a request
//
// A request passes the queues of its path, beginning with the root. It needs an intent at each
// ancestor, and the lock at the end. While it waits somewhere it keeps the intents that it has so
// far.
//
//	open db/x EX:   /  CW ──► db  CW ──► db/x  EX ──► granted
//	                    one Acquire command requests all host locks that are missing
//	                    from the resource where the request waits to the end of its path
//
// [Table.TryRequest] does the same without waiting. It needs one map access, a counter for each
// ancestor and an entry in one queue, and allocates nothing.
//
// # When a change counts
//
// What the cluster grants counts from the moment at which its change is applied here. What the
// table releases counts as released from the moment of the proposal: otherwise the table could
// grant what the log has already taken away. The host lock is never lowered below the mode in use
// here. So a granted lock is valid until it is released or [Lost].
//
// # Recalls and the cache
//
// After the last local lock is released the host keeps the host lock, which is then idle. It is
// recalled when it blocks another host. An idle host lock is released at once, and one in use as
// soon as the modes in use no longer conflict with the recall. Until then the host may make up to
// Config.CohortSize more local grants, but none after Config.CohortTime. From then on it also gives
// up the modes that are not in use, unless a local request waits for one.
//
// Two kinds of request do not wait for their host's next turn: those that do not conflict with the
// recall, and those of holders, which may convert or lock further below a directory. Together they
// can starve the other host's request.
//
// A try on another host needs an answer. The table releases the lock, or answers InUse at the next
// Tick: before that, a release may still be on its way from the kernel.
//
// Without a recall, each mode stays cached for a time after its last use: see unused_modes.go. If
// more than Config.MaxIdle host locks are idle, the least recently used ones are released. A host
// lock that is recalled three times without a second local use is not cached until it returns
// without another host having had it. Files below an ephemeral directory are not cached after their
// first use, and neither is a file whose only use has committed a value.
//
// The recall for a posix removal may have another answer, since locks of the mount view posix go on
// without the name of their file: see removal_permission.go.
//
// # Owners
//
// An owner is a process. Only the caller can tell which locks have the same owner, and it looks
// only when a request would wait: it asks for [Table.Rivals], and names those of the same owner to
// Request, Convert or SetOwnLocks. The locks of an owner that has many go into a [Tally].
//
//   - An owner's lock on a directory does not block its requests below, and its intents do not
//     block its requests above.
//   - A request for an intent that its owner already has reuses it.
//   - A request of an owner that already holds something on the resource counts as a conversion,
//     ahead of new requests.
//   - Its other locks on the same resource do block it. That is a [Deadlock].
//
// # Duties of the caller
//
//   - Set Session and Seq of the proposed commands in place, and send them in order.
//   - Pass every change of every applied entry to ApplyChange, in order. Config.Tree must answer by
//     the view after that entry before the first of them.
//   - Call Tick every 10 ms or so, and before any other input if the clock is past
//     [Table.Deadline].
//   - Call GrantDeferred soon while [Table.HasDeferredGrants], and NotifyDeferred while
//     [Table.HasDeferredNotices].
//   - Begin a new session after the end of one. Waiting requests go on in it.
package table
