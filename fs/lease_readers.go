package fs

import (
	"maps"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
)

// leaseReaders are the holders of a host that count the lease down. At its end they all need the
// processors at once, so each is told a lease that is the shorter the more there are.
type leaseReaders struct {
	mu      sync.Mutex
	handles map[*handle]struct{}
	pruned  time.Duration // when those without a lock were last removed
}

const (
	// timePerReader is the time that a busy machine needs for the end of one lockfs run.
	timePerReader = 10 * time.Millisecond
	// maxLeaseReaders bounds the work of a question.
	maxLeaseReaders = 1024
	// readersPruneInterval is the longest time for which a lock counts after its release.
	readersPruneInterval = 100 * time.Millisecond
)

// add notes a reader, and returns the time that the others need: at most a tenth of the session.
func (r *leaseReaders) add(h *handle, now, sessionTTL time.Duration) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now-r.pruned >= readersPruneInterval {
		maps.DeleteFunc(r.handles, func(h *handle, _ struct{}) bool { return h.lock.Mode() == queue.None })
		r.pruned = now
	}
	if r.handles == nil {
		r.handles = map[*handle]struct{}{}
	}
	if len(r.handles) < maxLeaseReaders {
		r.handles[h] = struct{}{}
	}
	return min(time.Duration(len(r.handles)-1)*timePerReader, sessionTTL/10)
}
