package relay

import (
	"errors"
	"time"
)

// The reasons to leave a relay.
var (
	ErrUnresponsive = errors.New("the relay is silent")
	ErrPartitioned  = errors.New("the relay has no contact with a leader")
	ErrBehind       = errors.New("the relay does not send entries that are committed")
	ErrSlow         = errors.New("renewals through the relay take too long")
	ErrRoute        = errors.New("the route of the relay has a cycle, or is too long")
)

// HeartbeatsPerTimeout is how many heartbeats a relay sends within the timeout of a Watch.
const HeartbeatsPerTimeout = 3

// maxRenewals is how many renewals a host sends without success before it leaves its relay. Two are
// ordinary if the leader is busy.
const maxRenewals = 3

// Watch decides when a host leaves its relay. Times are nanoseconds of a monotonic clock.
type Watch struct {
	self    string
	timeout int64

	route        Route
	lastMessage  int64
	lastContact  int64 // when the relay last had contact with a leader
	lastProgress int64 // when the host last got an entry, or lacked none
	progress     Progress
	renewalsDone uint64 // so many of Progress.Renewals do not count against the relay
}

// Progress is how far a host is.
type Progress struct {
	Committed   uint64 // the host has the committed entries up to this one
	LeaderIndex uint64 // an answer of the leader has shown that this entry is committed
	Renewals    uint64 // number of renewals that the host has sent
	Leases      uint64 // number of renewals that have extended its lease
}

// NewWatch returns the watch of a host that a relay has just taken. The timeout is how long the
// relay may be silent.
func NewWatch(now int64, self string, timeout time.Duration, p Progress) *Watch {
	return &Watch{
		self: self, timeout: int64(timeout), lastMessage: now, lastContact: now, lastProgress: now, progress: p, renewalsDone: p.Renewals,
	}
}

// NoteMessage notes that the host has handled a message of the relay. The route is the last one
// that the relay has sent.
func (w *Watch) NoteMessage(now int64, route Route) {
	if route.HasContact || w.route.HasContact {
		w.lastContact = now
	}
	w.route, w.lastMessage = route, now
}

// Check returns the reason to leave the relay, or nil. Except for silence, a deeper host waits
// longer. So the host right below a fault moves first, and the hosts below it can stay.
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
	switch {
	case !w.route.canReach(w.self):
		return ErrRoute
	case now-w.lastMessage >= w.timeout:
		return ErrUnresponsive
	case !w.route.HasContact && now-w.lastContact >= patience:
		return ErrPartitioned
	case now-w.lastProgress >= w.timeout/2+patience:
		return ErrBehind
	case p.Renewals-w.renewalsDone >= uint64(maxRenewals+depth/2):
		return ErrSlow
	}
	return nil
}
