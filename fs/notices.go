package fs

import (
	"slices"
	"unsafe"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// notices are the notices to the holder of one lock that the program has not taken yet, the oldest
// first. If there are too many, the oldest are dropped.
type notices struct {
	queue   []notice.Notice
	dropped uint64 // notices dropped since the last one was taken
	charge  memory.Charge
	hasLoss bool // the notice of a loss was delivered; it may have been taken since

	// view dlmfs: there was a blocking notice, and the lock may still block a request
	isBlocking bool
	requestErr error // the error of an asynchronous request, after which the handle has no lock

	pollWaiters conn.PollWaiters
}

// maxNotices is the number of notices that are kept for a handle.
const maxNotices = 64

func (n *notices) add(next notice.Notice) {
	if len(n.queue) == maxNotices {
		n.queue = slices.Delete(n.queue, 0, 1)
		n.dropped++
	}
	n.queue = append(n.queue, next)
}

// unchargedBytes is the room for one usual notice that each handle has in any case. The newest
// notice cannot be refused, so counting it would let one revoke or wait use up root's reserve.
const unchargedBytes = 384

// chargedBytes returns the memory of the queue that counts.
func (n *notices) chargedBytes() int {
	bytes := (cap(n.queue) - len(n.queue)) * int(unsafe.Sizeof(notice.Notice{}))
	for i := range n.queue {
		bytes += n.queue[i].Size()
	}
	return max(0, bytes-unchargedBytes)
}

// updateNoticesCharge charges the user for the notices. If it gets no memory, only the newest one
// stays, without its path if that is long. The caller holds noticesMu.
func (h *handle) updateNoticesCharge() {
	ledger, n := h.fs.host.Memory(), h.notices
	if ledger.TrySet(&n.charge, n.chargedBytes()) != nil {
		last := len(n.queue) - 1
		n.queue, n.dropped = []notice.Notice{n.queue[last]}, n.dropped+uint64(last)
		if n.chargedBytes() > 0 {
			n.queue[0].Path = ""
		}
		ledger.Set(&n.charge, n.chargedBytes())
	}
}

// takenNotice is a notice with what ioctl(2) tells about the others.
type takenNotice struct {
	notice.Notice
	dropped   uint64 // notices dropped before it
	remaining int    // notices after it
}

// take removes the oldest notice. ok is false if there is none.
func (n *notices) take() (t takenNotice, ok bool) {
	if len(n.queue) == 0 {
		return takenNotice{}, false
	}
	t = takenNotice{Notice: n.queue[0], dropped: n.dropped, remaining: len(n.queue) - 1}
	copy(n.queue, n.queue[1:])
	n.queue[t.remaining] = notice.Notice{}
	n.queue = n.queue[:t.remaining]
	if t.remaining == 0 {
		n.queue = nil
	}
	n.dropped = 0
	return t, true
}

// ensureNotices returns the handle's notices, to change them. The caller holds noticesMu.
func (h *handle) ensureNotices() *notices {
	if h.notices == nil {
		h.notices = &notices{charge: memory.Charge{UID: h.lock.OpenerUID, Kind: memory.Notices}}
	}
	return h.notices
}

var _ notice.Listener = (*handle)(nil)

// Notice takes a notice of the Host on the handle's lock.
func (h *handle) Notice(n notice.Notice) {
	if n.Kind == notice.Granted || n.Kind == notice.Converted {
		h.noteGrant()
	}
	h.noticesMu.Lock()
	if h.isClosed {
		h.noticesMu.Unlock()
		return
	}
	h.ensureNotices()
	switch n.Kind {
	case notice.Failed:
		if h.lock.Mode() == queue.None { // else a conversion failed
			h.notices.requestErr = n.Err
		}
		h.notices.add(n)
	case notice.Blocking:
		h.notices.isBlocking = true
		h.notices.add(n)
		h.fs.hostMounts.emitBlockingEvent(h)
	case notice.Lost:
		h.notices.hasLoss = true
		h.notices.add(n)
	default:
		h.notices.add(n)
	}
	h.updateNoticesCharge()
	h.noticesMu.Unlock()
	h.wakePollers()
}

// dropBlockingNotices follows the release or conversion of the lock. It drops the blocking notices
// for earlier modes: if the present mode blocks a request, it gets a notice of its own.
func (h *handle) dropBlockingNotices() {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices == nil {
		return
	}
	h.notices.hasLoss = false // the next lock of the handle can be lost too
	if len(h.notices.queue) == 0 {
		return
	}
	mode := h.lock.Mode() // under the mutex, so that no notice of a later mode is in the queue
	h.notices.queue = slices.DeleteFunc(h.notices.queue, func(n notice.Notice) bool {
		return n.Kind == notice.Blocking && (mode == queue.None || n.Mode != mode)
	})
	h.updateNoticesCharge()
}

// awaitLossNotice waits if the lock is lost and the notice of that is still on its way. So a
// program that has got POLLERR or EIO finds the reason.
func (h *handle) awaitLossNotice(c *lockd.Call) {
	h.noticesMu.Lock()
	hasAnswer := h.notices != nil && (h.notices.hasLoss || len(h.notices.queue) > 0)
	h.noticesMu.Unlock()
	if !hasAnswer && h.fs.host.CheckLock(&h.lock) != nil {
		h.fs.host.AwaitNotices(c)
	}
}

// takeNotice removes the oldest notice of the handle. ok is false if there is none.
func (h *handle) takeNotice() (t takenNotice, ok bool) {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices == nil {
		return takenNotice{}, false
	}
	defer h.updateNoticesCharge()
	return h.notices.take()
}
