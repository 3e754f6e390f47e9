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

// ioctlLease reports the time left on the lease, and records the holder's grace period; see
// ioc.Lease. It must never block, because a holder that gets no reply stops its work.
func (fl *fileLocks) ioctlLease(_ *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	l, err := ioc.DecodeLease(payload)
	if err != nil {
		return syscall.EINVAL
	}

	host := fl.host
	// Read the lease before the lock's state. In the opposite order, the lease could belong to a
	// newer session than the lock.
	l.Left = host.LeaseLeft()
	l.Session = host.Session()
	l.SessionTTL = host.SessionTTL()
	l.Draining = l.AsksDrain && host.RefusesNewcomers()
	l.State = ioc.Unlocked
	if h.lock.Mode() != queue.None {
		l.State = ioc.Held
		l.Left = max(l.Left-fl.hostMounts.leaseReaders.add(h, host.Now(), l.SessionTTL), 0)
		if l.Grace != 0 && fl.setGrace(h, l.Grace) != nil {
			l.State = ioc.LostLock
		}
	}

	if h.isLost(0) {
		l.State = ioc.LostLock
	}
	l.Encode(reply)
	return 0
}

// setGrace passes a value of ioc.Lease.Grace on to the host.
func (fl *fileLocks) setGrace(h *handle, grace time.Duration) error {
	if grace == ioc.LeaderGrace {
		return fl.host.SetLeaderNotice(&h.lock)
	}
	return fl.host.SetGrace(&h.lock, max(grace, 0))
}

// leaseReaders tracks the holders on this host that check their deadline with CmdLease. When the
// lease runs out, they all stop at the same time and compete for the CPU. The more of them there
// are, the shorter the lease that the daemon reports, so that they start stopping earlier.
type leaseReaders struct {
	mu       sync.Mutex
	handles  map[*handle]struct{}
	prunedAt time.Duration // when handles without a lock were last removed
}

const (
	// timePerReader is how much the reported lease is shortened for each additional holder that
	// uses CmdLease. It is the time that a busy machine needs to terminate one `lockfs run`
	// command.
	timePerReader = 10 * time.Millisecond
	// maxLeaseReaders is the maximum number of CmdLease users that the daemon tracks. It bounds the
	// work done in one CmdLease call.
	maxLeaseReaders = 1024
	// readersPruneInterval is how often the daemon removes former holders from its count of
	// CmdLease users. A count that is too high needlessly shortens the reported lease; see
	// leaseReaders.
	readersPruneInterval = 100 * time.Millisecond
)

// add records that the handle's holder uses CmdLease, and returns how much to subtract from the
// reported lease. The result grows with the number of such holders, up to a tenth of the session
// TTL. This gives them all time to stop, even though they compete for the CPU.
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
