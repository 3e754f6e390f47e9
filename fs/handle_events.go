package fs

import (
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// noteGrant must be called after each grant. It makes the next READ return the latest value. If the
// lock permits writing, it also records the handle's opener as the holder, so that the value is
// marked invalid if that process is killed.
//
// No holder is recorded for a lock taken with flock(2) in the posix view. Programs that use that
// view do their own crash recovery.
func (h *handle) noteGrant() {
	writes := h.lock.Mode().Writes() && (!h.parts.rules.isWriteThrough || h.hasOwnMode())
	h.parts.hostMounts.noteGrant(h)
	h.mu.Lock()
	h.endVersion()
	h.flags &^= grantIsSettled
	if h.work != nil && h.work.isPending() {
		h.parts.writer.settleBuffer(h) // an asynchronous open truncates before its grant
	}
	known := h.holderPID != 0
	h.mu.Unlock()

	if h.lock.Mode() != queue.None {
		h.parts.ephemeral.releasePinnedFile(h)
	}
	if known || !writes {
		return
	}

	holder := h.parts.host.ProcessOf(&h.lock, h.lock.Opener)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holderPID = holder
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

// FeedStatus implements [feed.Request].
func (h *handle) FeedStatus() feed.Status { return h.parts.notices.feedStatus(h) }

// noteSessionLoss invalidates the file's pages. It also wakes programs that are in poll(2), so that
// they notice the loss of their byte-range locks.
func (h *handle) noteSessionLoss() {
	if !h.isOfChannel() {
		h.parts.invalidations.Inode(0, h.nodeID(), 0, 0)
		h.parts.notices.wakePollers(h)
	}
}

// releaseLock releases the handle's lock.
func (h *handle) releaseLock() {
	h.parts.scratchFiles.of(h).noteRelease()
	h.parts.ephemeral.releaseAndDelete(h)
	h.parts.notices.dropBlocking(h)
}
