package fs

import (
	"slices"
	"unsafe"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// noticeQueue is a queue of the notices about a handle's lock that the program has not read yet, oldest
// first. On overflow, the oldest are dropped.
type noticeQueue struct {
	queue   []notice.Notice
	dropped uint64 // notices dropped since the last one was taken
	charge  memory.Charge
	hasLoss bool // a Lost notice was queued, though it may have been read since

	// isBlocking is set when a notice says that the lock is blocking a request. In the dlmfs view,
	// poll(2) then checks whether that is still true, and if so reports POLLIN.
	isBlocking bool
	requestErr error // why an asynchronous request failed, leaving no lock

	pollWaiters conn.PollWaiters

	feedTopic       *feed.Topic // nil unless the lock was requested with a feed
	reportsBlocking bool        // the feed reports Blocking notices too
	conversion      feedConversion
}

// maxNotices is the number of notices that are kept for a handle.
const maxNotices = 64

// lockNotices tells a program what happens to a handle's lock, through ioctl(2), poll(2) or a feed.
type lockNotices struct {
	*core
}

func (n *noticeQueue) add(next notice.Notice) {
	if len(n.queue) == maxNotices {
		n.queue = slices.Delete(n.queue, 0, 1)
		n.dropped++
	}
	n.queue = append(n.queue, next)
}

// hasBlocking reports whether a notice says that the lock has blocked a request in the given mode.
func (n *noticeQueue) hasBlocking(held queue.Mode) bool {
	return slices.ContainsFunc(n.queue, func(queued notice.Notice) bool {
		return queued.Kind == notice.Blocking && queued.Mode == held
	})
}

// unchargedBytes is how much memory each handle may use for notices without counting toward its
// user's memory limit. It is enough for one typical notice.
//
// A handle always keeps its newest notice, even if its user is at the limit. Without this
// allowance, a single event that notifies many holders could push the user far past the limit, into
// the memory reserved for root.
const unchargedBytes = 384

// chargedBytes returns how much of the queue's memory counts toward the user's limit: its size
// minus unchargedBytes.
func (n *noticeQueue) chargedBytes() int {
	bytes := (cap(n.queue) - len(n.queue)) * int(unsafe.Sizeof(notice.Notice{}))
	for i := range n.queue {
		bytes += n.queue[i].Size()
	}
	return max(0, bytes-unchargedBytes)
}

// updateCharge charges the memory of the queued notices to the user who opened the handle.
// If the user cannot afford them, only the newest notice is kept. Its Path field is also cleared if
// the notice is larger than unchargedBytes. The caller must hold noticesMu.
func (ln *lockNotices) updateCharge(h *handle) {
	ledger, n := ln.host.Memory(), h.notices
	if ledger.TrySet(&n.charge, n.chargedBytes()) != nil {
		last := len(n.queue) - 1
		n.queue, n.dropped = []notice.Notice{n.queue[last]}, n.dropped+uint64(last)
		if n.chargedBytes() > 0 {
			n.queue[0].Path = ""
		}
		ledger.Set(&n.charge, n.chargedBytes())
	}
}

// takenNotice is a dequeued notice, along with the queue statistics that the ioctl reports.
type takenNotice struct {
	notice.Notice
	dropped   uint64 // notices dropped before it
	remaining int    // notices still queued
}

// take removes the oldest notice. ok is false if there is none.
func (n *noticeQueue) take() (t takenNotice, ok bool) {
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

// ensureQueue returns h.notices, allocating it if necessary. The caller must hold noticesMu.
func (ln *lockNotices) ensureQueue(h *handle) *noticeQueue {
	if h.notices == nil {
		h.notices = &noticeQueue{charge: memory.Charge{UID: h.lock.OpenerUID, Kind: memory.Notices}}
	}
	return h.notices
}

var _ notice.Listener = (*handle)(nil)

// Notice implements [notice.Listener].
func (h *handle) Notice(n notice.Notice) {
	if n.Kind == notice.Granted || n.Kind == notice.Converted {
		h.noteGrant()
	}
	h.parts.notices.deliver(h, n)
	if blocksRequest(&n) {
		h.parts.scratchFiles.of(h).noteBlocking()
	}
}

// blocksRequest is false for the Blocking notice of a drain, which has a reason and no request.
func blocksRequest(n *notice.Notice) bool { return n.Kind == notice.Blocking && n.Reason == "" }

// deliver queues a notice about the handle's lock and wakes any pollers.
func (ln *lockNotices) deliver(h *handle, n notice.Notice) {
	h.noticesMu.Lock()
	if h.isClosed {
		h.noticesMu.Unlock()
		return
	}

	ln.ensureQueue(h)
	switch n.Kind {
	case notice.Failed:
		if h.lock.Mode() == queue.None { // a failed conversion leaves the lock usable
			h.notices.requestErr = n.Err
		}
		h.notices.add(n)
	case notice.Blocking:
		h.notices.isBlocking = true
		h.notices.add(n)
		if blocksRequest(&n) {
			ln.hostMounts.emitBlockingEvent(h)
		}
	case notice.Lost:
		h.notices.hasLoss = true
		h.notices.add(n)
	default:
		h.notices.add(n)
	}
	isOutcome := n.Kind == notice.Granted || n.Kind == notice.Failed || n.Kind == notice.Lost
	endsConversion := h.notices.conversion.noteNotice(&n)
	isWanted := n.Kind == notice.Blocking && h.notices.reportsBlocking
	if (isOutcome || endsConversion || isWanted) && h.notices.feedTopic != nil {
		h.notices.feedTopic.NoteChange()
	}
	ln.updateCharge(h)
	h.noticesMu.Unlock()

	ln.wakePollers(h)
}

// dropBlocking discards outdated Blocking notices after the lock has been released or
// converted. A notice is outdated if it was queued while the lock had a different mode. If the
// converted lock still blocks a request, the holder gets a new notice.
func (ln *lockNotices) dropBlocking(h *handle) {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices == nil {
		return
	}
	h.notices.hasLoss = false // the handle's next lock can be lost too
	if len(h.notices.queue) == 0 {
		return
	}
	// Read the mode under the mutex, so that the queue cannot contain a notice for a later mode.
	mode := h.lock.Mode()
	h.notices.queue = slices.DeleteFunc(h.notices.queue, func(n notice.Notice) bool {
		return n.Kind == notice.Blocking && (mode == queue.None || n.Mode != mode)
	})
	ln.updateCharge(h)
}

// awaitLossNotice waits for the Lost notice if the lock is lost but the notice has not been queued
// yet. A program that has seen POLLERR or EIO can therefore always read the reason.
func (ln *lockNotices) awaitLossNotice(c *lockd.Call, h *handle) {
	h.noticesMu.Lock()
	hasAnswer := h.notices != nil && (h.notices.hasLoss || len(h.notices.queue) > 0)
	h.noticesMu.Unlock()
	if !hasAnswer && ln.host.CheckLock(&h.lock) != nil {
		ln.host.AwaitNotices(c)
	}
}

// lossReason returns the reason in the handle's unread Lost notice, or "" if there is none.
func (ln *lockNotices) lossReason(h *handle) string {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices == nil {
		return ""
	}
	for _, n := range slices.Backward(h.notices.queue) {
		if n.Kind == notice.Lost {
			return n.Reason
		}
	}
	return ""
}

// take removes the oldest notice of the handle. ok is false if there is none.
func (ln *lockNotices) take(h *handle) (t takenNotice, ok bool) {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices == nil {
		return takenNotice{}, false
	}
	defer ln.updateCharge(h)
	return h.notices.take()
}

// hasOutcome reports whether a new asynchronous request has stopped waiting.
func (ln *lockNotices) hasOutcome(h *handle) bool {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	hasEnded := h.notices != nil && (h.notices.requestErr != nil || h.notices.hasLoss)
	return hasEnded || h.lock.Mode() != queue.None
}

// count returns the number of the handle's unread notices.
func (ln *lockNotices) count(h *handle) int {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices == nil {
		return 0
	}
	return len(h.notices.queue)
}

// discard frees the notices of a closed handle, and drops any that come later.
func (ln *lockNotices) discard(h *handle) {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	h.isClosed = true
	if h.notices != nil {
		h.notices.queue = nil
		ln.updateCharge(h)
		if topic := h.notices.feedTopic; topic != nil {
			topic.Leave()
		}
	}
}

// forgetFailure undoes the failure that a handover records for a background open; see
// backgroundOpens.exportTo.
func (ln *lockNotices) forgetFailure(h *handle) {
	h.notices.requestErr = nil
	ln.take(h)
}
