package lease

import (
	"math"
	"time"
)

// The lease's timings are fractions of the session TTL. With these values, a healthy host keeps its
// locks through any outage that lasts less than 70% of the TTL.
const (
	renewalsPerTTL = 5  // renew every TTL/5
	retriesPerTTL  = 10 // resend a renewal that was not applied after TTL/10
	marginDivisor  = 40 // the lease expires TTL/40 (2.5%) before the session
)

// Margin returns how much shorter a lease is than its session's TTL.
func Margin(ttl time.Duration) time.Duration { return ttl / marginDivisor }

// Duration returns how long a lease lasts after a renewal was sent.
func Duration(ttl time.Duration) time.Duration { return ttl - Margin(ttl) }

// Lease records how long a host may use its session, and when to renew it.
type Lease struct {
	session uint64 // 0 if there is no session
	// ttl is the session's TTL in the cluster, which can differ from the configured one after a
	// reload.
	ttl           int64
	start         int64 // when the last applied renewal was sent
	jeopardyStart int64
	end           int64
	// nextCheck is the next time at which the lease changes status, by entering jeopardy or by
	// expiring. Until then, requests need not check the lease.
	nextCheck int64

	renewalSent int64 // when a renewal was last sent
	renewalDue  int64 // when to send the next renewal
	// nextRenewalDue is when to send the renewal after next. It is chosen so that all hosts renew
	// at the same time. If it is 0, that renewal is due TTL/5 after the next one is applied.
	nextRenewalDue int64
}

// Renewal describes a command that opened or renewed the session, and that this host has
// applied.
type Renewal struct {
	SentAt int64 // when the host first sent the command
	Now    int64 // the current time
}

// None returns the lease of a host that has no session. Nothing is ever due, and it cannot be
// extended.
func None() Lease { return Lease{nextCheck: math.MaxInt64} }

// Open returns the lease of a session that has just been opened.
func Open(session uint64, ttl time.Duration, opening Renewal) Lease {
	l := Lease{session: session, ttl: int64(ttl), renewalSent: opening.SentAt}
	l.renewalDue = opening.SentAt + l.renewalInterval()
	l.measureFrom(opening)
	return l
}

// Resume continues the previous daemon's lease after a reload. last.SentAt is that lease's
// Start, so both end at the same time. A renewal is due immediately.
func Resume(session uint64, ttl time.Duration, last Renewal) Lease {
	l := Open(session, ttl, last)
	l.renewalDue = last.Now
	return l
}

// Session returns the session's ID, or 0 if there is none.
func (l *Lease) Session() uint64 { return l.session }

// Start returns the time from which the lease is measured.
func (l *Lease) Start() int64 { return l.start }

// JeopardyStart returns the time from which the host must not grant locks from its cache.
func (l *Lease) JeopardyStart() int64 { return l.jeopardyStart }

// End returns the first time at which the host must not use its locks.
func (l *Lease) End() int64 { return l.end }

// HasExpired reports whether there is a session, and the host must give it up.
func (l *Lease) HasExpired(now int64) bool { return l.session != 0 && now >= l.end }

// IsExtendedBy reports whether a renewal that was sent at the given time is newer than the one that
// the lease is measured from. Renewals can be applied twice, and out of order.
func (l *Lease) IsExtendedBy(sentAt int64) bool { return sentAt > l.start }

// Extend restarts the lease from when the renewal was sent, and reports whether it did. It ignores
// an outdated renewal, and never revives a lease that has expired.
func (l *Lease) Extend(r Renewal) bool {
	if l.session == 0 || l.HasExpired(r.Now) || !l.IsExtendedBy(r.SentAt) {
		return false
	}
	l.measureFrom(r)
	return true
}

// AllowForSlowClock shortens the lease so that it lasts its usual real time on a clock that loses the
// given fraction of it. It reports whether the end has moved. Only a renewal lengthens a lease again.
func (l *Lease) AllowForSlowClock(slowness float64) bool {
	if l.session == 0 || slowness <= 0 {
		return false
	}
	end := l.start + int64(float64(Duration(time.Duration(l.ttl)))*(1-slowness))
	if end >= l.end {
		return false
	}
	l.end = end
	l.jeopardyStart = min(l.jeopardyStart, end)
	l.nextCheck = min(l.nextCheck, end)
	return true
}

// NextCheck returns the time until which the lease keeps the status that it had when it was last
// extended or checked. A request for a cached lock only has to compare the clock with it.
func (l *Lease) NextCheck() int64 { return l.nextCheck }

// MarkChecked records that the host has acted on the lease's status at the given time. It moves
// NextCheck to the next transition: the start of jeopardy, or expiry.
func (l *Lease) MarkChecked(now int64) {
	switch {
	case l.session == 0:
		l.nextCheck = math.MaxInt64
	case now < l.jeopardyStart:
		l.nextCheck = l.jeopardyStart
	default:
		l.nextCheck = l.end
	}
}

func (l *Lease) measureFrom(r Renewal) {
	l.start = r.SentAt
	l.jeopardyStart = l.start + l.ttl/2
	l.end = l.start + int64(Duration(time.Duration(l.ttl)))
	l.MarkChecked(r.Now)
}
