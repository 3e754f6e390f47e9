package fs

import (
	"syscall"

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
