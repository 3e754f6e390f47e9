// Package expiry decides, on behalf of the leader, when sessions are renewed and when they expire.
// The leader collects the renewals of all hosts into one entry, and expires each session that was
// not renewed in time. It also proposes the entries that continue deferred work and deferred
// deadlock searches, even if no host proposes anything, and it advances the state's clock while any
// orphan lock has an expiry time.
//
//	renewals of all hosts ── Renew ──────►┌─────────┐──► TakeDue
//	applied changes ── HandleChanges ────►│ Tracker │──► NextDue
//	results of entries ── NoteResult ────►│         │
//	leadership ─── Start-, StopLeading ──►└─────────┘──► TakeRenewals
//
//	TakeDue       commands to propose: one Renew, some EndSession, a Barrier, an AdvanceClock
//	NextDue       when TakeDue will return something
//	TakeRenewals  renewals to forward to the current leader
//
// [Tracker] is pure: the caller passes in the time. Package cluster/internal/replication drives it
// with a real clock and timers, and lockd/internal/sim with a simulated clock.
//
// The Go API of this package has no compatibility promise.
//
// # Why a lease expires before its session
//
// The leader measures a session's TTL from when it applied the session's opening or renewal, which
// is after the host sent it. A new leader restarts every session's TTL when it takes office. The
// host measures its lease from when it sent the last renewal that it has itself applied, and the
// lease is shorter than the TTL by more than two clocks can drift apart. The lease is therefore
// over before any leader, current or former, expires the session.
//
// The command that expires a session identifies the last renewal that the leader knew of. It has no
// effect if a later renewal was applied, so a delayed command from a former leader is harmless.
// A delayed renewal is harmless to leases too, but a lock delay could start from its old clock
// reading and end early. A deposed leader must therefore drop its commands, not forward them.
//
// # Batches
//
// A stamp is the time at which a host sent a renewal, according to that host's clock. An entry that
// carries one stamp per host grows with the cluster, and is sent to every host. From format level
// 3, each host therefore keeps its stamps, and the entry only says "renew all sessions except
// these":
//
//	host ── Batch 7 ──► relay ── Batch 31 ──► leader ── Renew, batch 5 ──► log: entry 900
//	     ◄─ 7: 900 ────       ◄─ 31: 900 ────        ◄─ BatchRenewed ─────
//
// A tracker merges its own renewal and its followers' batches into its next [Batch]. The leader's
// batch becomes a log entry. Once that is applied, a [Receipt] travels back along the same route.
// It proves only that the entry was created after the batch was sent. The host then checks its own
// state. If that entry or a later one renewed its session, every leader measures the TTL from some
// time after the stamp, so the lease can safely start at the stamp. A batch or receipt that is
// lost, delayed or duplicated can thus let a lease expire, but can never wrongly extend it.
//
// All other times are nanoseconds on one monotonic clock of the leader. That clock may stop while
// the machine is suspended, in which case sessions expire late, but never early.
package expiry
