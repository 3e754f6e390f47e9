// This file maintains the host's session and lease. See session_loss.go for what happens when the
// lease expires.

package lockd

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/lease"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/state"
)

// reopenAfter is the interval between attempts to open a session.
const reopenAfter = 200 * time.Millisecond

// sessionHost is what session needs from the Host.
type sessionHost interface {
	// loseLocks marks all locks as lost, and starts terminating the holders that must stop. The
	// result is closed once they are dead, and is nil if there are none.
	loseLocks(why string) (holdersDead <-chan struct{})
}

// session tracks this host's session: its lease, its renewal schedule, and the attempts to open a
// new session. It keeps the table informed of the lease. Its methods need core.mu unless noted.
type session struct {
	*core
	host     sessionHost
	table    *table.Table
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
	lease          lease.Lease
	isInJeopardy   bool // as last reported by the table
	openAttempt    openAttempt
	opened         chan struct{} // closed when a session is open; replaced when it is lost
	mustStayClosed bool          // the host is shutting down, and opens no new session
	losses         uint64        // sessions lost
	lossReason     string        // why locks were most recently lost

	unusedInstances []uint32 // see Config.UnusedInstances
}

// id returns the current session, or 0 if there is none.
func (s *session) id() uint64 { return s.lease.Session() }

// loadID is like id, but needs no mutex.
func (s *session) loadID() uint64 { return s.currentID.Load() }

// loadLeaseEnd returns when the lease expires, or 0 without a session. It needs no mutex.
func (s *session) loadLeaseEnd() int64 { return s.leaseEnd.Load() }

// begin starts using the session of the given lease.
func (s *session) begin(l lease.Lease) {
	s.lease = l
	s.isInJeopardy = false
	s.currentID.Store(l.Session())
	s.publishLeaseEnd()
}

// clear forgets the session and its lease.
func (s *session) clear() {
	s.leaseEnd.Store(0)
	s.currentID.Store(0)
	s.lease = lease.None()
	s.isInJeopardy = false
}

// publishLeaseEnd tells the guard, and readers that don't hold the mutex, when the lease expires.
func (s *session) publishLeaseEnd() {
	s.leaseEnd.Store(s.lease.End())
	s.cfg.Guard.SetLeaseEnd(s.id(), time.Duration(s.lease.End()))
}

// informTable tells the table when jeopardy starts, and when the lease expires.
func (s *session) informTable() { s.table.RenewLease(s.lease.JeopardyStart(), s.lease.End()) }

// extendLease extends the lease after a renewal is applied. stamp is the time at which this host
// sent the renewal.
func (s *session) extendLease(stamp int64) {
	if !s.lease.IsExtendedBy(stamp) {
		return
	}
	// Advance the clock first, so that an expired lease is given up, and so that the table
	// evaluates the new lease against the current time.
	now := s.cfg.Now()
	s.advanceTime(now)
	if !s.lease.Extend(lease.Renewal{SentAt: stamp, Now: now}) {
		return
	}
	s.lease.AllowForSlowClock(s.cfg.Slowness(now))
	s.publishLeaseEnd()
	s.informTable()
}

// handleBatchRenewal implements Host.RenewLease.
func (s *session) handleBatchRenewal(id uint64, stamp int64) {
	if id == s.id() && s.lease.IsExtendedBy(stamp) {
		s.extendLease(stamp)
		s.lease.AlignWithRenewals(s.cfg.Now(), true)
	}
}

// alignWithBatch and alignWithRenewals move this host's renewals in step with those that the log
// has just shown. They report whether a renewal has become due.
func (s *session) alignWithBatch(index uint64, v *state.View) (renewNow bool) {
	return s.lease.AlignWithBatch(s.cfg.Now(), index, v)
}

func (s *session) alignWithRenewals(includesOwn bool) (renewNow bool) {
	return s.lease.AlignWithRenewals(s.cfg.Now(), includesOwn)
}

// tick expires the lease, or retries opening a session, if that is due. It returns the session that
// the caller must renew, or 0. A daemon that is not alive renews nothing.
func (s *session) tick(now int64, isAlive bool) (toRenew uint64) {
	s.advanceTime(now)
	if isAlive {
		toRenew = s.lease.TakeRenewal(now)
	}
	if s.id() == 0 && s.mayOpen() && now-s.openAttempt.sent >= int64(reopenAfter) {
		s.open()
	}
	return toRenew
}

// timeUntilTick returns how soon tick must be called again. There is always a tick when jeopardy
// starts and when the lease expires.
func (s *session) timeUntilTick(now int64) time.Duration {
	if s.id() == 0 {
		return fastTick
	}
	untilRenewal := time.Duration(s.lease.RenewalDue() - now)
	if untilRenewal <= 0 {
		untilRenewal = fastTick // the renewal is overdue because a probe is failing
	}
	return min(untilRenewal, time.Duration(s.lease.NextCheck()-now))
}

// setJeopardy records whether the table has found the lease to be in jeopardy.
func (s *session) setJeopardy(isInJeopardy bool) { s.isInJeopardy = isInJeopardy }

func (s *session) addToStatus(status *Status) {
	status.Session = s.id()
	status.Jeopardy = s.isInJeopardy
	status.Losses = s.losses
}

func (s *session) exportTo(x *Handover) {
	x.Session = s.id()
	x.LeaseStart = s.lease.Start()
	x.Run = s.instance
	x.Stale = slices.Collect(maps.Keys(s.openAttempt.staleNonces))
}

// importFrom continues the previous daemon's session. The caller must then import the table's part
// of the session, and call informTable.
func (s *session) importFrom(x *Handover, now int64) {
	s.instance = x.Run
	s.openAttempt.staleNonces = make(map[uint64]bool)
	for _, nonce := range x.Stale {
		s.openAttempt.staleNonces[nonce] = true
	}
	s.begin(lease.Resume(x.Session, s.ttlOf(x.Session), lease.Renewal{SentAt: x.LeaseStart, Now: now}))
	close(s.opened)
}

// ttlOf returns a session's TTL, or the configured TTL if it does not exist. It needs no mutex.
func (s *session) ttlOf(id uint64) time.Duration {
	if found, lives := s.View().Session(id); lives {
		return found.TTL
	}
	return s.cfg.SessionTTL
}
