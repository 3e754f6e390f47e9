// This file maintains the host's session and lease. See session_loss.go for what happens when the
// lease expires.

package lockd

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/state"
)

// The lease's timings are fractions of the session TTL. With these values, a healthy host keeps its
// locks through any outage that lasts less than 70% of the TTL.
const (
	renewalsPerTTL     = 5  // renew every TTL/5
	retriesPerTTL      = 10 // resend a renewal that was not applied after TTL/10
	leaseMarginDivisor = 40 // the lease expires TTL/40 (2.5%) before the session
)

// reopenAfter is the interval between attempts to open a session.
const reopenAfter = 200 * time.Millisecond

// session tracks this host's session: its lease, its renewal schedule, and the attempts to open a
// new session.
type session struct {
	*core
	proposer *proposer
	notifier *notifier

	// formerWriteCounts shows which write locks were in use when the previous daemon process died.
	// It is nil if that is unknown.
	formerWriteCounts *table.WriteCounts
	instance          uint64 // this daemon instance's ID, in the high 32 bits

	// The current session and its lease expiry, for readers that don't hold the mutex. Both are 0
	// without a session.
	currentID atomic.Uint64
	leaseEnd  atomic.Int64

	// Guarded by core.mu.
	lease       lease
	openAttempt openAttempt
	opened      chan struct{} // closed when a session is open; replaced when it is lost
	isClosing   bool          // the host is shutting down, and opens no new session
	losses      uint64        // sessions lost
	lossReason  string        // why locks were most recently lost

	unusedInstances []uint32 // see Config.UnusedInstances
}

// lease records how long this host may use its session, and when to renew it. All times are
// CLOCK_BOOTTIME in nanoseconds.
type lease struct {
	session uint64 // 0 if there is no session
	// ttl is the session's TTL in the cluster, which can differ from Config.SessionTTL after a
	// reload.
	ttl           int64
	start         int64 // when the last applied renewal was sent
	jeopardyStart int64 // when jeopardy starts
	end           int64
	// nextCheck is the next time at which the lease changes status, by entering jeopardy or by
	// expiring. Until then, requests need not check the lease.
	nextCheck int64
	jeopardy  bool

	renewalSent int64 // when a renewal was last sent
	renewalDue  int64 // when to send the next renewal
	// nextRenewalDue is when to send the renewal after next. It is chosen so that all hosts renew
	// at the same time. If it is 0, that renewal is due TTL/5 after the next one is applied.
	nextRenewalDue int64
}

// id returns the current session, or 0 if there is none. The caller must hold core.mu.
func (s *session) id() uint64 { return s.lease.session }

// clear forgets the session and its lease.
func (s *session) clear() {
	s.leaseEnd.Store(0)
	s.currentID.Store(0)
	s.lease = lease{nextCheck: math.MaxInt64}
}

// setLease restarts the lease, and tells the guard its new expiry time. It is called once a
// renewal, or the command that opens the session, has been applied. The start argument is the time
// at which the host sent that command.
func (s *session) setLease(start int64) {
	ttl := s.lease.ttl
	s.lease.start = start
	s.lease.jeopardyStart = start + ttl/2
	s.lease.end = start + ttl - ttl/leaseMarginDivisor
	s.lease.setNextCheck(s.cfg.Now())
	s.leaseEnd.Store(s.lease.end)
	s.cfg.Guard.SetLeaseEnd(s.lease.session, time.Duration(s.lease.end))
}

// setNextCheck sets nextCheck to the lease's next transition: the start of jeopardy, or expiry.
func (l *lease) setNextCheck(now int64) {
	switch {
	case l.session == 0:
		l.nextCheck = math.MaxInt64
	case now < l.jeopardyStart:
		l.nextCheck = l.jeopardyStart
	default:
		l.nextCheck = l.end
	}
}

// takeRenewal returns the ID of the session to renew, or 0 if no renewal is due. It assumes that
// the caller sends the renewal, and schedules a retry in case that renewal is lost. If part of the
// daemon is stalled, the caller passes alive=false, and the result is always 0.
func (s *session) takeRenewal(now int64, alive bool) uint64 {
	l := &s.lease
	if l.session == 0 || !alive || now < l.renewalDue {
		return 0
	}
	l.renewalSent, l.renewalDue = now, now+l.ttl/retriesPerTTL
	return l.session
}

// alignWithRenewals reschedules this host's next renewal after an entry with renewals has been
// applied. The own argument is true if the entry renewed this host's session.
//
// When other hosts renew, this host joins them immediately if its own renewal is due within half a
// renewal interval. The leader can then batch all hosts' renewals, so an idle cluster writes only
// one entry per interval.
func (s *session) alignWithRenewals(now int64, own bool) (renewNow bool) {
	l := &s.lease
	interval := l.ttl / renewalsPerTTL
	switch {
	case l.session == 0:
	case own && l.nextRenewalDue != 0:
		l.renewalDue, l.nextRenewalDue = l.nextRenewalDue, 0
	case own:
		l.renewalDue = now + interval
	case l.renewalSent > l.start: // a renewal is in flight
		l.nextRenewalDue = now + interval
	case l.renewalDue-now <= interval/2:
		l.renewalDue, l.nextRenewalDue = now, now+interval
		return true
	}
	return false
}

// alignWithBatch makes this host renew in step with a batch of other hosts' renewals. The batch was
// applied at the given log index.
//
// Hosts with the same TTL all follow the oldest of their sessions, and ignore batches that do not
// include it. Otherwise two groups of hosts could keep adopting each other's schedules. The leader
// holds renewals back to batch them, so each group would be delayed waiting for the other.
func (s *session) alignWithBatch(now int64, index uint64, view *state.View) (renewNow bool) {
	l := &s.lease
	own, lives := view.Session(l.session)
	if !lives || own.Renewed >= index { // if the batch included us, Host.RenewLease follows
		return false
	}
	if oldestSession(view, own.TTL).Renewed != index {
		return false
	}
	l.nextRenewalDue = now + l.ttl/renewalsPerTTL
	if l.renewalSent > l.start { // a renewal is in flight
		return false
	}
	l.renewalDue = now
	return true
}

// oldestSession returns the oldest session that has the given TTL, or the zero value.
func oldestSession(view *state.View, ttl time.Duration) state.Session {
	for s := range view.Sessions() {
		if s.TTL == ttl {
			return s
		}
	}
	return state.Session{}
}

// Name returns the host's name in the cluster.
func (h *Host) Name() string { return h.cfg.Name }

// Session returns the current session's ID, or 0 if there is none.
func (h *Host) Session() uint64 { return h.session.currentID.Load() }

// SessionTTL returns the current session's TTL, or the configured TTL if there is no session.
func (h *Host) SessionTTL() time.Duration {
	if s, lives := h.View().Session(h.Session()); lives {
		return s.TTL
	}
	return h.cfg.SessionTTL
}

// CheckLease returns ErrNoQuorum if the lease has expired. As long as the lease is valid, the host
// may use its local state to serve readers that hold no lock.
func (h *Host) CheckLease() error {
	if h.cfg.Now() >= h.session.leaseEnd.Load() {
		return ErrNoQuorum
	}
	return nil
}

// CheckSession returns ErrLost unless session is the current session and its lease is still valid.
// It reads the clock itself.
func (h *Host) CheckSession(session uint64) error {
	// Check the lease first. A lost session never comes back, so if the ID still matches
	// afterwards, the lease belonged to this session.
	if h.CheckLease() != nil || h.Session() != session {
		return ErrLost
	}
	return nil
}

// LeaseLeft returns the time until the lease expires, which is also the longest that the kernel may
// cache anything.
func (h *Host) LeaseLeft() time.Duration {
	return max(0, time.Duration(h.session.leaseEnd.Load()-h.cfg.Now()))
}

// Now returns CLOCK_BOOTTIME, the clock used for locks and leases.
func (h *Host) Now() time.Duration { return time.Duration(h.cfg.Now()) }
