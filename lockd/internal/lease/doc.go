// Package lease decides until when a host may use its session's locks, and when it sends renewals.
//
//	host     sends a renewal ── applies it ─── JeopardyStart ──────── End
//	         0                                 TTL/2                  TTL - Margin
//	leader          applies it ────────────────── TTL ──────────────────────► expires the session
//
// [Lease] is pure: the caller passes in the time. Package lockd drives it with CLOCK_BOOTTIME, and
// lockd/internal/sim with simulated clocks that drift. All times are nanoseconds on that one clock.
//
// # Why a lease expires before its session
//
// When a session expires, the cluster grants its locks to other hosts without telling its host,
// which may be partitioned or stopped. Exclusion therefore rests on the host giving up its locks
// first, by its own clock. It does so because of these rules:
//
//  1. The lease is measured from when the host sent a renewal. Every leader measures the TTL from
//     when it applied that renewal, or from when it took office, and both are later (see
//     lockd/expiry). Measuring from the reply would be unsafe, because a reply can take any time to
//     arrive, while the leader is already counting.
//  2. Only a renewal that the host has applied counts. It is then committed, so every later leader
//     knows of it. A deposed leader cannot commit, and so cannot extend a lease.
//  3. The lease is shorter than the TTL by [Margin], which is 2.5%. The two clocks need not agree on
//     the time, but the host's clock must run at least 97.5% as fast as the leader's. Without the
//     margin, any host with a slower clock than the leader's could outlast its session. A time
//     daemon can slew a clock by more than that, so both sides measure the slew. A slow host shortens
//     its lease ([Lease.AllowForSlowClock]), and a fast leader does not count the time that it gains.
//  4. An expired lease is never revived, even if the session turns out to be alive. The host has
//     already told its processes that their locks are lost, and the guard has killed the fenced
//     holders.
//  5. A reload carries over the lease's start, so the new daemon gains no time.
//
// The caller is responsible for the second rule, and for a clock that keeps running while the
// machine is suspended. It must also compare that clock with [Lease.NextCheck] before every grant
// and not rely on a timer, because a daemon that was stopped can get a request before its timers
// fire.
package lease
