// The session of this host and its lease. The lease ends in session_loss.go.

package lockd

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/state"
)

// How a session's time to live is divided. A healthy host has at least seven tenths of its session
// left at any moment, and keeps its locks if the cluster recovers within that time.
const (
	renewalsPerTTL     = 5  // renewals in one time to live
	retriesPerTTL      = 10 // a renewal that was not applied is repeated after this part of it
	leaseMarginDivisor = 40 // the lease ends this part of it earlier than the cluster's session: 2.5%
)

// reopenAfter is the time between two attempts to open a session.
const reopenAfter = 200 * time.Millisecond

// session is the session of this host: how long the host may act under it, when it is renewed, and
// the attempts to open a new one.
type session struct {
	*core
	proposer *proposer
	notifier *notifier

	// locks for writing that the former run of this daemon held at its end; nil: not known
	formerWriteCounts *table.WriteCounts
	instance          uint64 // number of this run of the daemon, the high half of its nonces

	// The present session and the end of its lease, for readers without the mutex; 0: there is no
	// session.
	currentID atomic.Uint64
	leaseEnd  atomic.Int64

	// Guarded by core.mu.
	lease       lease
	openAttempt openAttempt
	opened      chan struct{} // closed when a session is open; replaced when it is lost
	isClosing   bool          // Close ends the session
	losses      uint64        // sessions lost
	lossReason  string        // why the last locks were lost

	unusedInstances []uint32 // see Config.UnusedRuns
}

// lease says how long this host may act under its session. All times are of CLOCK_BOOTTIME.
type lease struct {
	session uint64 // 0: there is no session
	// of the session, as the cluster counts it; after a take-over it may differ from
	// Config.SessionTTL
	ttl           int64
	start         int64 // when the last renewal that was applied here was sent
	jeopardyStart int64 // the lease is in jeopardy from then on
	end           int64
	// halfway or end, whichever comes next; before it a request need not check the lease
	nextCheck int64
	jeopardy  bool

	renewalSent int64 // when a renewal was last sent
	renewalDue  int64 // when the next one is to be sent
	// when the one after that is due, if other hosts set the rhythm; 0: an interval after the next
	// is applied
	nextRenewalDue int64
}

// id returns the present session, 0 if there is none.
func (s *session) id() uint64 { return s.lease.session }

// clear forgets the session and its lease.
func (s *session) clear() {
	s.leaseEnd.Store(0)
	s.currentID.Store(0)
	s.lease = lease{nextCheck: math.MaxInt64}
}

// setLease starts the lease anew, from the time at which the session's opening or renewal was sent.
func (s *session) setLease(start int64) {
	ttl := s.lease.ttl
	s.lease.start = start
	s.lease.jeopardyStart = start + ttl/2
	s.lease.end = start + ttl - ttl/leaseMarginDivisor
	s.lease.setNextCheck(s.cfg.Now())
	s.leaseEnd.Store(s.lease.end)
	s.cfg.Guard.SetLeaseEnd(s.lease.session, time.Duration(s.lease.end))
}

// setNextCheck finds the time at which requests must look at the lease again.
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

// takeRenewal returns the session if it is to be renewed now, else 0. It is not renewed while a
// part of the daemon does not answer.
func (s *session) takeRenewal(now int64, alive bool) uint64 {
	l := &s.lease
	if l.session == 0 || !alive || now < l.renewalDue {
		return 0
	}
	l.renewalSent, l.renewalDue = now, now+l.ttl/retriesPerTTL
	return l.session
}

// alignWithRenewals is called for an applied entry of renewals, and decides when this host's next
// renewal is due. own says that the entry has a renewal of this host. If other hosts have just
// renewed, and this host is due within half an interval, it renews now and from then on at the same
// times as they do. So the leader gathers the renewals of all hosts into one entry for each
// interval, and an idle cluster writes no more than that.
func (s *session) alignWithRenewals(now int64, own bool) (renewNow bool) {
	l := &s.lease
	interval := l.ttl / renewalsPerTTL
	switch {
	case l.session == 0:
	case own && l.nextRenewalDue != 0:
		l.renewalDue, l.nextRenewalDue = l.nextRenewalDue, 0
	case own:
		l.renewalDue = now + interval
	case l.renewalSent > l.start: // a renewal is under way
		l.nextRenewalDue = now + interval
	case l.renewalDue-now <= interval/2:
		l.renewalDue, l.nextRenewalDue = now, now+interval
		return true
	}
	return false
}

// alignWithBatch is alignWithRenewals for a batch in the entry with an index. Only the oldest
// session with this host's time to live sets the rhythm. Otherwise two groups of hosts could follow
// each other for ever, and the leader would hold back the renewals of both.
func (s *session) alignWithBatch(now int64, index uint64, view *state.View) (renewNow bool) {
	l := &s.lease
	own, lives := view.Session(l.session)
	if !lives || own.Renewed >= index { // Host.RenewLease follows
		return false
	}
	if oldestSession(view, own.TTL).Renewed != index {
		return false
	}
	l.nextRenewalDue = now + l.ttl/renewalsPerTTL
	if l.renewalSent > l.start { // a renewal is under way
		return false
	}
	l.renewalDue = now
	return true
}

// oldestSession returns the oldest session with a time to live, or the zero value.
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

// Session returns the present session, 0 if there is none.
func (h *Host) Session() uint64 { return h.session.currentID.Load() }

// SessionTTL returns the time to live of the present session, or else of the next one.
func (h *Host) SessionTTL() time.Duration {
	if s, lives := h.View().Session(h.Session()); lives {
		return s.TTL
	}
	return h.cfg.SessionTTL
}

// CheckLease returns nil while the host may answer reads without a lock from its own state, and
// ErrNoQuorum once its lease has ended.
func (h *Host) CheckLease() error {
	if h.cfg.Now() >= h.session.leaseEnd.Load() {
		return ErrNoQuorum
	}
	return nil
}

// CheckSession returns nil while this is the host's present session and its lease lasts, else
// ErrLost. It reads the clock itself.
func (h *Host) CheckSession(session uint64) error {
	// in this order: a session does not come back
	if h.CheckLease() != nil || h.Session() != session {
		return ErrLost
	}
	return nil
}

// LeaseLeft returns how long the host may still act on its state, and so how long kernel caches may
// last.
func (h *Host) LeaseLeft() time.Duration {
	return max(0, time.Duration(h.session.leaseEnd.Load()-h.cfg.Now()))
}

// Now returns the time of CLOCK_BOOTTIME, by which locks and leases are timed.
func (h *Host) Now() time.Duration { return time.Duration(h.cfg.Now()) }
