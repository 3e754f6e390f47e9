// This file carries unread notices across a reload.

package notice

import "github.com/lockfs/lockfs/lockd/internal/errs"

// SubscriptionHandover is the state of a subscription in a handover: its unread notices, and how
// many were dropped. It does not record which notices have been read, so after a reload the reader
// may be notified again of the same blocked request.
type SubscriptionHandover struct {
	Notices []Handover
	Lost    uint64
}

// Limits on the number of notices in a handover, since programs are paused while the notices are
// copied. Once maxUserNotices notices have been copied for one user, each of that user's remaining
// subscriptions keeps only its newest notices, at most minNotices of them.
const (
	maxUserNotices = 1 << 14
	minNotices     = 4
)

// Export returns the unread notices for a handover. The host must be suspended. countByUser holds
// the number of notices exported so far for each user, and Export updates it.
func (s *Subscription) Export(countByUser map[uint32]int) SubscriptionHandover {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := min(s.count, max(minNotices, maxUserNotices-countByUser[s.filter.UID]))
	countByUser[s.filter.UID] += kept
	x := SubscriptionHandover{Lost: s.lost + uint64(s.count-kept)}
	for i := s.count - kept; i < s.count; i++ {
		x.Notices = append(x.Notices, s.ring[(s.start+i)%len(s.ring)].Export())
	}
	return x
}

// Import re-creates an exported subscription, including its unread notices.
func (h *Hub) Import(f Filter, x SubscriptionHandover) *Subscription {
	s := h.Subscribe(f)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range x.Notices {
		s.keep(new(n.Import()))
	}
	s.lost += x.Lost
	if s.count > 0 || s.lost > 0 {
		s.wakeWaiters()
	}
	return s
}

// Handover is a Notice in a form that encoding/gob can encode, with the error as text.
type Handover struct {
	Notice Notice // without Err
	Err    string
}

// Export converts the notice to a form that encoding/gob can encode.
func (n Notice) Export() Handover {
	x := Handover{Notice: n}
	if n.Err != nil {
		x.Err, x.Notice.Err = n.Err.Error(), nil
	}
	return x
}

// Import converts x back to a Notice.
func (x Handover) Import() Notice {
	n := x.Notice
	if x.Err != "" {
		n.Err = errs.FromText(x.Err)
	}
	return n
}
