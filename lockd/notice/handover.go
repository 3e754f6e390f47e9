// Notices in the handover to the next run of the daemon.

package notice

import "github.com/lockfs/lockfs/lockd/internal/errs"

// SubscriptionHandover is a stream of notices that a program reads. After a hand-over, the program
// may be told a second time of the same blocked request.
type SubscriptionHandover struct {
	Notices []Handover
	Lost    uint64
}

// All programs wait while notices are handed over. So once maxUserNotices of one user are, each
// further subscription of that user keeps only its newest minNotices.
const (
	maxUserNotices = 1 << 14
	minNotices     = 4
)

// Export returns the notices that were not read yet. The host must be suspended. countByUser has
// those of earlier calls, and Export adds to it.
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

// Import continues a stream of notices.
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

// Handover is a notice as encoding/gob can store it.
type Handover struct {
	Notice Notice // without Err
	Err    string
}

// Export returns the notice for encoding/gob.
func (n Notice) Export() Handover {
	x := Handover{Notice: n}
	if n.Err != nil {
		x.Err, x.Notice.Err = n.Err.Error(), nil
	}
	return x
}

// Import returns the notice that was exported.
func (x Handover) Import() Notice {
	n := x.Notice
	if x.Err != "" {
		n.Err = errs.FromText(x.Err)
	}
	return n
}
