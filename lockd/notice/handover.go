// This file carries unread notices across a reload.

package notice

import "github.com/lockfs/lockfs/lockd/internal/errs"

// SubscriptionHandover carries a subscription's unread notices across a reload, along with the
// number of dropped ones. Nothing is kept about earlier notices, so the new daemon may announce a
// blocked request that the reader has already seen.
type SubscriptionHandover struct {
	Notices []Handover
	Lost    uint64
}

// Programs are paused during a reload, so these constants limit how many notices it copies. Each
// user has a budget of maxUserNotices. Even when that is used up, every subscription keeps its
// newest minNotices notices.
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
