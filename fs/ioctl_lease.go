package fs

import (
	"maps"
	"sync"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// ioctlLease tells how long the lease lasts, and notes the grace of the holder: see ioc.Lease. It
// waits for nothing, since a holder that gets no answer ends its work.
func (h *handle) ioctlLease(_ *lockd.Call, payload, reply []byte) syscall.Errno {
	l, err := ioc.DecodeLease(payload)
	if err != nil {
		return syscall.EINVAL
	}
	host := h.fs.host
	// The lease is read before the state. So it is never that of a later session than the lock's.
	l.Left, l.Session, l.SessionTTL = host.LeaseLeft(), host.Session(), host.SessionTTL()
	l.State = ioc.Unlocked
	if h.lock.Mode() != queue.None {
		l.State = ioc.Held
		l.Left = max(l.Left-h.fs.hostMounts.leaseReaders.add(h, host.Now(), l.SessionTTL), 0)
		if l.Grace != 0 && host.SetGrace(&h.lock, max(l.Grace, 0)) != nil {
			l.State = ioc.LostLock
		}
	}
	if h.isLost(0) {
		l.State = ioc.LostLock
	}
	l.Encode(reply)
	return 0
}

// leaseReaders are the holders of a host that count the lease down. At its end they all need the
// processors at once. So the more holders there are, the shorter is the lease that each one is
// told.
type leaseReaders struct {
	mu       sync.Mutex
	handles  map[*handle]struct{}
	prunedAt time.Duration // when those without a lock were last removed
}

const (
	// timePerReader is the time that a busy machine needs for the end of one lockfs run.
	timePerReader = 10 * time.Millisecond
	// maxLeaseReaders bounds the work of one ioctl.
	maxLeaseReaders = 1024
	// readersPruneInterval is the longest time for which a lock counts after its release.
	readersPruneInterval = 100 * time.Millisecond
)

// add notes a reader, and returns the time that the others need: at most a tenth of the session.
func (r *leaseReaders) add(h *handle, now, sessionTTL time.Duration) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now-r.prunedAt >= readersPruneInterval {
		maps.DeleteFunc(r.handles, func(h *handle, _ struct{}) bool { return h.lock.Mode() == queue.None })
		r.prunedAt = now
	}
	if r.handles == nil {
		r.handles = map[*handle]struct{}{}
	}
	if len(r.handles) < maxLeaseReaders {
		r.handles[h] = struct{}{}
	}
	return min(time.Duration(len(r.handles)-1)*timePerReader, sessionTTL/10)
}
