// Package table implements one host's lock table. The cluster grants locks to hosts, and the table
// grants them in turn to the open descriptors of local processes. It decides when to request a lock
// from the cluster, what to keep cached, and when to release it.
//
//	TryRequest, Request, Convert, Cancel, Release ──►┌───────┐──► Events
//	ApplyChange(change), RestoreView(view) ─────────►│ Table │
//	Tick(now), RenewLease, StartSession, EndSession ►└───────┘──► Proposals
//
//	Events     granted, refused, blocking, waiting, deadlock, lost …
//	Proposals  Acquire, Release, Cancel, InUse: in this order
//
// The table is pure: it has no clock, goroutines or I/O, and its output never depends on map order.
// Its caller, package lockd, makes all calls under one mutex and collects the output after each
// input ([Table.TakeOutput]).
//
// # Where to start
//
//   - Table.TryRequest (grant.go) is the fast path, and Table.Request (request.go) is the path
//     that can wait.
//   - Table.reconcileHostLock (host_lock.go) decides on the host lock of a resource after every
//     change.
//   - gate.go orders the requests of different hosts.
//   - slot_waits.go keeps a dead host from being granted all slots of a semaphore.
//   - cached_lock_release.go decides when the host gives up a lock that it has cached.
//   - Table.ApplyChange (apply_change.go) receives the decisions of the cluster.
//   - Table.assignToken (token.go) generates fencing tokens.
//   - persistent.go and adopt.go implement locks that outlive their process.
//   - deferred_grants.go splits the grants to a crowd into batches.
//   - pause.go and handover.go support reloading the daemon.
//   - The scripts in testdata illustrate each rule with an example.
//
// # Terms
//
// A [Lock] is the lock or request of one open descriptor. A resource is a file or directory, and
// its queue (package queue) orders the local locks on it. The host lock is the mode that the
// cluster has granted this host on the resource. It sets the queue's ceiling, the strongest mode
// that the queue may grant. Acquire commands raise it and Release commands lower it. A lock in CR
// or a stronger mode has an intent, CR or CW, on each ancestor of its resource. The ancestor's
// queue only counts the intents.
//
// # The path of a request
//
// A request first waits at the gate for the earlier requests of other hosts. It then passes through
// the queues on its path, starting at the root. It needs an intent at each ancestor, and the lock
// itself at the end. While it waits in a queue, it keeps the intents that it has acquired so far.
//
//	open db/x EX:   /  CW ──► db  CW ──► db/x  EX ──► granted
//	                    one Acquire command requests all host locks that are missing
//	                    from the resource where the request waits to the end of its path
//
// [Table.TryRequest] does the same without waiting. It needs one map access, a counter for each
// ancestor and an entry in one queue, and allocates nothing.
//
// # When a change takes effect
//
// A grant from the cluster takes effect when its change is applied on this host. A release takes
// effect as soon as the table proposes it; otherwise the table could grant a lock that the log has
// already taken away. The host lock is never lowered below the mode in use locally, so a granted
// lock is valid until it is released or [Lost].
//
// # Recalls and the cache
//
// When the last local lock is released, the host keeps the host lock, which is then idle. It is
// recalled when it blocks another host. An idle host lock is released immediately, and one in use
// as soon as the modes in use stop conflicting with the recall. Until then the host may make up to
// Config.CohortSize more local grants, within Config.CohortTime. After that it also gives up any
// modes that are not in use, unless a local request is waiting for one. Once requests are
// reported, their order overrides these limits; see gate.go.
//
// Two kinds of request do not have to wait for their host's next turn: those that are compatible
// with the recall and all earlier requests, and those of existing holders, which may convert or
// take more locks below a directory. Together they can starve the other host's request.
//
// A try-lock on another host needs a response. The table either releases the lock or proposes InUse
// at the next Tick. It waits that long because a close may still be on its way from the kernel.
//
// Without a recall, each mode stays cached for some time after its last use; see unused_modes.go.
// If more than Config.MaxIdle host locks are idle, the least recently used ones are released. A
// host lock stops being cached once it has been recalled three times, each time after only one
// local use. Caching resumes when this host reacquires the lock and no other host has held it in
// between. Ephemeral files are not cached (but see Config.IsReserved), and neither
// is a file whose only use committed a value.
//
// A recall for an unlink in the posix mount view has a third possible response, because locks in
// that view survive the removal of their file's name; see removal_permission.go.
//
// # Owners
//
// An owner is a process. Only the caller can tell which locks have the same owner, and it checks
// only when a request would wait: it calls [Table.PotentialConflicts], and passes those that belong
// to the requester (its "own locks") to Request, Convert or SetOwnLocks. The locks of an owner that
// has many go into a [ProcessIndex].
//
//   - An owner's lock on a directory does not block its own requests below that directory, and its
//     intents do not block its own requests for an ancestor.
//   - A request reuses an intent that its owner already has.
//   - If the owner already holds something on the resource, its request counts as a conversion, and
//     goes ahead of new requests.
//   - The owner's other locks on the same resource do block its request. That is a [Deadlock].
//   - A lock on a directory and one below it do conflict if they name different tasks; see
//     task_locks.go and retreat_tasks.go.
//   - A request for a directory that counts as a conversion only because of another task's key stays
//     behind the other conversions; see borrowed_priority.go.
//   - The holder of a directory goes ahead of the conversions that its lock blocks; see
//     directory_holders.go.
//
// # Duties of the caller
//
//   - Set Session and Seq of the proposed commands in place, and send them in order. Withdraw the
//     reports of finished waits first.
//   - Pass every change of every applied entry to ApplyChange, in order. Config.Tree must reflect
//     the whole entry before its first change is passed.
//   - Call Tick every 10 ms or so, and before any other input if the clock is past
//     [Table.Deadline].
//   - Call GrantDeferred soon while [Table.HasDeferredGrants], and NotifyDeferred while
//     [Table.HasDeferredNotices].
//   - Start a new session when one ends. Waiting requests carry over into it.
package table
