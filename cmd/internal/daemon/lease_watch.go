package daemon

import (
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// A leaseWatch estimates the remaining lease of every host, for the status page. The log does not
// record when a renewal happened, so the leaseWatch uses the time at which it first noticed the
// renewal. It checks only when it is queried, so an estimate may be too long by up to the time
// between two queries.
type leaseWatch struct {
	mu       sync.Mutex
	renewals map[uint64]renewal // by session
}

// A renewal records when a leaseWatch first noticed that a session had been renewed.
type renewal struct {
	index  uint64 // the renewal's log index
	seenAt time.Time
}

// leases estimates how much time is left on the lease of each session. The result is keyed by
// session ID.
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
