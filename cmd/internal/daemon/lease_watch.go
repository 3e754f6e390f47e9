package daemon

import (
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// A leaseWatch estimates how long the leases of all hosts last. The log does not record the time of
// a renewal. So the watch counts a lease from the first call that saw its renewal. The true lease
// can be shorter than the estimate, at most by the time between that call and the one before.
type leaseWatch struct {
	mu       sync.Mutex
	renewals map[uint64]renewal // by session
}

// renewal is the last renewal of a session.
type renewal struct {
	index  uint64 // of the log entry
	seenAt time.Time
}

// leases returns the time left of the lease of each session.
func (w *leaseWatch) leases(v *state.View, now time.Time) map[uint64]time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	left, renewals := map[uint64]time.Duration{}, map[uint64]renewal{}
	for s := range v.Sessions() {
		r, known := w.renewals[s.ID]
		if !known || r.index != s.Renewed {
			r = renewal{s.Renewed, now}
		}
		renewals[s.ID], left[s.ID] = r, max(0, s.TTL-now.Sub(r.seenAt))
	}
	w.renewals = renewals
	return left
}
