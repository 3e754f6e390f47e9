// This file maintains the host's session and lease. See session_loss.go for what happens when the
// lease expires.

package lockd

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/lease"
	"github.com/lockfs/lockfs/lockd/internal/table"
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
	lease        lease.Lease
	isInJeopardy bool // as last reported by the table
	openAttempt  openAttempt
	opened       chan struct{} // closed when a session is open; replaced when it is lost
	isClosing    bool          // the host is shutting down, and opens no new session
	losses       uint64        // sessions lost
	lossReason   string        // why locks were most recently lost

	unusedInstances []uint32 // see Config.UnusedInstances
}

// id returns the current session, or 0 if there is none. The caller must hold core.mu.
func (s *session) id() uint64 { return s.lease.Session() }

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
