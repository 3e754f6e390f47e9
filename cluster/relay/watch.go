package relay

import (
	"errors"
	"time"
)

// The reasons that Watch.Check returns for abandoning a relay.
var (
	ErrUnresponsive = errors.New("the relay is not responding")
	ErrPartitioned  = errors.New("the relay has no contact with a leader")
	ErrBehind       = errors.New("the relay does not send entries that are committed")
	ErrSlow         = errors.New("renewals through the relay take too long")
	ErrRoute        = errors.New("the route of the relay has a cycle, or is too long")
)

// HeartbeatsPerTimeout is how many heartbeats a relay sends within the timeout of a Watch.
const HeartbeatsPerTimeout = 3

// maxRenewals is the number of unconfirmed session renewals that makes a host abandon its relay.
// Two unconfirmed renewals are normal when the leader is busy. A host that is several relays away
// from the leader tolerates more.
const maxRenewals = 3

// maxRenewalsWithSlowDisks replaces maxRenewals while a voter's disk is slow. Renewals are then
// probably slow through every relay, and a switch would lose the confirmations that are under way.
const maxRenewalsWithSlowDisks = 6

// Watch decides when a host should abandon its relay. Times are in nanoseconds on a monotonic
// clock.
type Watch struct {
	self    string
	timeout int64

	route        Route
	lastMessage  int64
	lastContact  int64 // when the relay last had contact with a leader
	lastProgress int64 // when the host last received an entry or was up to date
	progress     Progress
	renewalsDone uint64 // how many of Progress.Renewals are not held against the relay
}

// Progress holds the counters that show whether a host is making progress through its relay.
type Progress struct {
	Committed   uint64 // the host has the committed entries up to this one
	LeaderIndex uint64 // a response from the leader showed that this index is committed
	Renewals    uint64 // number of renewals that the host has sent
	Leases      uint64 // number of renewals that have extended its lease
	IsDiskSlow  bool   // some voter's disk is slow
}

// NewWatch returns a Watch for a host that a relay has just accepted. self is the host's ID, and
// timeout is how long the relay may go without sending a message.
func NewWatch(now int64, self string, timeout time.Duration, p Progress) *Watch {
	return &Watch{
		self: self, timeout: int64(timeout), lastMessage: now, lastContact: now, lastProgress: now, progress: p, renewalsDone: p.Renewals,
	}
}

// NoteMessage records that the host has processed a message from the relay. The Route is the
// relay's most recent report of its path to the leader.
func (w *Watch) NoteMessage(now int64, route Route) {
	if route.HasContact || w.route.HasContact {
		w.lastContact = now
	}
	w.route, w.lastMessage = route, now
}

// Check returns the reason to abandon the relay, or nil if there is none.
//
// Relays can form a chain, and hosts further down the chain wait longer before they give up. The
// host nearest to a failure therefore switches relays first, and its own followers need not switch.
// If the relay does not respond at all, the timeout is the same for every host.
func (w *Watch) Check(now int64, p Progress) error {
	if p.Committed > w.progress.Committed || w.progress.Committed >= w.progress.LeaderIndex {
		w.lastProgress = now
	}
	if p.Leases > w.progress.Leases || !w.route.HasContact {
		w.renewalsDone = p.Renewals
	}
	w.progress = p

	depth := max(1, len(w.route.Path))
	patience := int64(depth) * w.timeout / 2
	renewalLimit := maxRenewals
	if p.IsDiskSlow {
		renewalLimit = maxRenewalsWithSlowDisks
	}
	switch {
	case !w.route.canReach(w.self):
		return ErrRoute
	case now-w.lastMessage >= w.timeout:
		return ErrUnresponsive
	case !w.route.HasContact && now-w.lastContact >= patience:
		return ErrPartitioned
	case now-w.lastProgress >= w.timeout/2+patience:
		return ErrBehind
	case p.Renewals-w.renewalsDone >= uint64(renewalLimit+depth/2):
		return ErrSlow
	}
	return nil
}
