// Package expiry decides for the leader when sessions are renewed and when they expire. The leader
// gathers the renewals of all hosts into one entry, and ends each session that was not renewed in
// time. It also continues the work and the searches for deadlocks that an entry deferred, even if
// no host proposes anything, and advances the state's clock while an orphan lock has a time.
//
//	renewals of all hosts ── Renew ──────►┌─────────┐──► TakeDue
//	applied changes ──────── Applied ────►│ Tracker │──► Next
//	leadership ─── Start-, StopLeading ──►└─────────┘──► TakeRenewals
//
//	TakeDue       commands to propose: one Renew, some EndSession, a Barrier, an AdvanceClock
//	Next          when TakeDue will return something
//	TakeRenewals  renewals to forward to the present leader
//
// [Tracker] is pure: the caller passes the time. Package cluster/internal/replication gives it a
// clock and timers, lockd/internal/sim a simulated clock.
//
// The Go API of this package has no compatibility promise.
//
// # Why a lease ends before its session
//
// The leader times a session from the moment at which it applied the session's opening or renewal,
// which is after the host sent it. A new leader times every session afresh from the start of its
// leadership. The host counts its lease from the moment at which it sent the last renewal that it
// has itself applied, and the lease is shorter than the session by more than two clocks may differ.
// So the lease is over before any leader, or former leader, ends the session.
//
// The command that ends a session names the last renewal that the leader knew. It does nothing if a
// later renewal was applied, so a late command of a former leader is harmless.
//
// # Batches
//
// An entry with a stamp for each host grows with the hosts, and goes to all of them. So from format
// level 3 on, stamps stay on their hosts, and the entry says "all sessions but these":
//
//	host ── Batch 7 ──► relay ── Batch 31 ──► leader ── Renew, batch 5 ──► log: entry 900
//	     ◄─ 7: 900 ────       ◄─ 31: 900 ────        ◄─ BatchRenewed ─────
//
// A tracker merges its own renewal and the batches of its followers into its next [Batch]. The
// leader's batch is an entry. Once that is applied, a [Receipt] goes back along the same way. It
// proves one thing: the entry was made after the batch was sent. The host then looks into its own
// state. If that entry or a later one has renewed its session, every leader times the session from
// a moment after the stamp, and the lease counts from the stamp. So a batch or receipt that is
// lost, late or repeated can end a lease, but never extends it wrongly.
//
// All times are nanoseconds of one monotonic clock of the leader. This clock may stand still while
// the machine sleeps: then sessions end late, never early.
package expiry
