package fs

import (
	"cmp"
	"math"
	"slices"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// lockNotices tells a program what happens to a handle's lock, through ioctl(2), poll(2) or a feed.
type lockNotices struct {
	*core
}

// updateCharge charges the memory of the queued notices to the user who opened the handle.
// If the user cannot afford them, only the newest notice is kept. Its Path field is also cleared if
// the notice is larger than unchargedBytes. The caller must hold h.noticesMu.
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

// ensureQueue returns h.notices, allocating it if necessary. The caller must hold h.noticesMu.
func (ln *lockNotices) ensureQueue(h *handle) *noticeQueue {
	if h.notices == nil {
		h.notices = &noticeQueue{charge: memory.Charge{UID: h.lock.OpenerUID, Kind: memory.Notices}}
	}
	return h.notices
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

// notGrantedErrno returns the error for using an asynchronously requested lock that has not been
// granted: EAGAIN while the request is waiting, or the request's error if it has failed.
func (ln *lockNotices) notGrantedErrno(h *handle) syscall.Errno {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices != nil && h.notices.requestErr != nil {
		return errno(h.notices.requestErr, lockCall)
	}
	return syscall.EAGAIN
}

// awaitLossReason returns why a lock that is known to be lost was lost.
func (ln *lockNotices) awaitLossReason(c *lockd.Call, h *handle) string {
	if reason := ln.lossReason(h); reason != "" {
		return reason
	}
	ln.host.AwaitNotices(c)
	return ln.lossReason(h)
}

// noticeKinds maps the lock manager's notice kinds to their ioctl equivalents.
var noticeKinds = map[notice.Kind]ioc.Kind{
	notice.Granted: ioc.Granted, notice.Blocking: ioc.Blocking, notice.Converted: ioc.Converted,
	notice.Released: ioc.Released, notice.Deadlock: ioc.Deadlock, notice.Lost: ioc.Lost,
	notice.Value: ioc.ValueChanged, notice.Invalid: ioc.Invalid, notice.Created: ioc.Created,
	notice.Removed: ioc.Removed, notice.Renamed: ioc.Renamed, notice.Jeopardy: ioc.Jeopardy,
	notice.Safe: ioc.Safe, notice.Leader: ioc.Leader, notice.HostJoined: ioc.HostJoined,
	notice.HostLeft: ioc.HostLeft, notice.Overflow: ioc.Overflow, notice.Failed: ioc.Failed,
}

func (ln *lockNotices) ioctlNotice(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeNotice(payload); err != nil {
		return syscall.EINVAL
	}
	ln.awaitLossNotice(c, h)
	n, ok := ln.take(h)
	if !ok {
		return syscall.EAGAIN
	}

	a := ioc.Notice{
		Kind: noticeKinds[n.Kind], Mode: uint32(n.Mode), Wanted: uint32(n.Wanted), Token: n.Token, Time: n.Time.UnixNano(),
		Lost: uint32(min(n.dropped, math.MaxUint32)), Left: uint32(n.remaining), Line: n.String(),
		Errno: uint32(errno(n.Err, lockCall)),
	}
	if n.Kind == notice.Blocking && n.By.Host == ln.host.Name() {
		a.PID = n.By.PID
	}
	a.Encode(reply)
	return 0
}

func (ln *lockNotices) hasBlockingNotice(h *handle) bool {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	return h.notices != nil && h.notices.isBlocking
}

// exportHandle adds the handle's notices, its pollers and its feed to a handover.
func (ln *lockNotices) exportHandle(h *handle, x *HandleHandover) {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	n := h.notices
	if n == nil {
		return
	}
	x.PollKey = n.pollWaiters.Key()
	if n.feedTopic != nil {
		x.FeedID, x.Tag = n.feedTopic.Export()
		x.ReportsBlocking = n.reportsBlocking
		x.Conversion = n.conversion.id
		x.IsConverting = n.conversion.isWaiting
		x.ConversionErrno = int(n.conversion.errno)
	}
	for _, queued := range n.queue {
		x.Notices = append(x.Notices, queued.Export())
	}
	x.DroppedNotices = n.dropped
	x.Blocking = n.isBlocking
	x.FailedErrno = int(errno(n.requestErr, lockCall))
}

func (ln *lockNotices) importHandle(h *handle, x *HandleHandover) {
	hasNoticeState := len(x.Notices) > 0 || x.Blocking || x.FailedErrno != 0 || x.PollKey != 0
	if !hasNoticeState {
		return
	}

	ln.ensureQueue(h)
	h.notices.dropped = x.DroppedNotices
	h.notices.isBlocking = x.Blocking
	h.notices.pollWaiters.NotePoll(x.PollKey, conn.PollScheduleNotify)
	for _, n := range x.Notices {
		h.notices.queue = append(h.notices.queue, n.Import())
	}
	ln.updateCharge(h)
	if x.FailedErrno != 0 {
		h.notices.requestErr = syscall.Errno(x.FailedErrno)
	}
	// A notice's handover keeps only the lock manager's own errors, and not ESTALE, for example.
	for i, n := range h.notices.queue {
		if n.Kind == notice.Failed && errno(n.Err, lockCall) == syscall.EIO {
			h.notices.queue[i].Err = cmp.Or(h.notices.requestErr, n.Err)
		}
	}
}
