package fs

import (
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/lockd/queue"
)

// notePoll registers a poller. It must be called before the events are computed, so that no wakeup
// is missed.
func (ln *lockNotices) notePoll(h *handle, kh uint64, flags uint32) {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	ln.ensureQueue(h).pollWaiters.NotePoll(kh, flags)
}

// pollKey returns the kernel's poll handle, or 0 if nobody has polled.
func (ln *lockNotices) pollKey(h *handle) uint64 {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices == nil {
		return 0
	}
	return h.notices.pollWaiters.Key()
}

// wakePollers wakes the programs that are polling the handle. The caller must not hold any mutex.
func (ln *lockNotices) wakePollers(h *handle) {
	h.noticesMu.Lock()
	n := h.notices
	h.noticesMu.Unlock()
	if n != nil {
		n.pollWaiters.Wake(ln.kernel)
	}
}

func (ln *lockNotices) pollEvents(h *handle) uint32 {
	if ln.rules.pollsBlocking {
		return ln.pollBlocking(h)
	}

	mode := h.lock.Mode()
	ownMode := h.hasOwnMode()
	lost := h.isLost(0)
	isBorrower := h.borrowedLoan() != nil
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	hasRequestFailed := h.notices != nil && h.notices.requestErr != nil
	if lost || hasRequestFailed {
		return conn.PollLost
	}
	if mode == queue.None && !ownMode {
		return conn.PollReadable | conn.PollWritable // like any regular file
	}

	var events uint32
	if mode.Reads() || !ownMode {
		events |= conn.PollReadable
	}
	if mode.Writes() || isBorrower {
		events |= conn.PollWritable
	}
	if h.notices != nil && len(h.notices.queue) > 0 {
		events |= unix.POLLPRI
	}
	return events
}

// pollBlocking returns POLLIN while the handle's lock is blocking another lock request. This
// matches poll(2) on the kernel's dlmfs file system.
func (ln *lockNotices) pollBlocking(h *handle) uint32 {
	h.noticesMu.Lock()
	blocking := h.notices != nil && h.notices.isBlocking
	if blocking {
		// Clear the flag before calling IsBlocking, so that a notice that arrives right afterwards
		// is not lost.
		h.notices.isBlocking = false
	}
	h.noticesMu.Unlock()

	if h.isLost(0) {
		return conn.PollLost
	}
	if !blocking || !ln.host.IsBlocking(&h.lock) {
		return 0
	}

	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	h.notices.isBlocking = true
	return conn.PollReadable
}
