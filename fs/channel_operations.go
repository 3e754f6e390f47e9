package fs

import (
	"fmt"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// run carries out a request for one of the channel's locks, and answers it. The caller must have the
// lock's turn.
func (ch *channel) run(c *lockd.Call, l *channelLock, r requestline.Request) {
	h := ch.channels.handles.getHandle(l.fileID)
	var errno syscall.Errno
	switch {
	case h == nil:
		errno = syscall.ENXIO
	case r.Verb == requestline.Release:
		ch.release(c, l, h, r)
	case h.isPlaceholder(), !ch.channels.notices.hasJoinedFeed(h):
		errno = ch.channels.notices.notGrantedErrno(h)
	case r.Verb == requestline.Convert && h.lock.Mode() == queue.None && !h.isLost(0):
		errno = ch.channels.notices.notGrantedErrno(h)
	case r.Verb == requestline.Convert:
		errno = ch.channels.locks.changeByAlias(c, h, aliasNode{Alias: r.Alias})
	case r.Verb == requestline.Cancel:
		errno = ch.channels.locks.changeByAlias(c, h, aliasNode{Alias: alias.Alias{Kind: alias.Cancel}})
	case r.Verb == requestline.Get:
		errno = ch.getValue(c, h, r)
	case !l.isWritable:
		errno = syscall.EROFS
	default:
		errno = ch.setValue(c, l, h, r)
	}

	if errno != 0 {
		if h != nil {
			ch.channels.notices.reportLossFirst(c, h)
		}
		ch.answerFailure(r, errno)
	}
}

// getValue answers with the value, or only with its validity if the mode is NL.
func (ch *channel) getValue(c *lockd.Call, h *handle, r requestline.Request) syscall.Errno {
	isReadable := h.lock.Mode() != queue.NL
	check := func() syscall.Errno {
		if errno := h.checkRead(0); errno != syscall.EACCES || isReadable {
			return errno
		}
		return 0
	}
	if errno := check(); errno != 0 {
		return errno
	}
	ch.channels.awaitPendingMark(c, h.ino)
	if h.needsLinearizableRead() {
		if err := ch.channels.host.AwaitLinearizable(c); err != nil {
			return errno(err, treeCall)
		}
	}

	n := h.currentNode()
	if errno := check(); errno != 0 { // the lease may have expired meanwhile
		return errno
	}
	if n == nil {
		return syscall.ESTALE
	}
	if isReadable && len(n.Value) > 0 {
		if err := ch.channels.host.Memory().Check(ch.uid, len(n.Value)); err != nil {
			return errno(err, treeCall)
		}
		ch.feed.Answer(feed.Answer{Head: fmt.Sprintf("value tag=%d id=%d data=", r.Tag, r.ID), Tail: n.Value})
	}
	ch.answerDone(r, !n.Invalid)
	return 0
}

func (ch *channel) setValue(c *lockd.Call, l *channelLock, h *handle, r requestline.Request) (errno syscall.Errno) {
	if errno := h.checkWrite(0); errno != 0 {
		return errno
	}
	defer func() {
		ch.mu.Lock()
		defer ch.mu.Unlock()
		l.hasFailedSet = errno != 0
	}()
	if limit := ch.channels.writer.writeLimit(h); len(r.Data) > limit.Size {
		return limit.Errno
	}
	if errno := ch.channels.writer.replaceValue(c, h, r.Data); errno != 0 {
		return errno
	}
	n := h.currentNode()
	ch.answerDone(r, n != nil && !n.Invalid)
	return 0
}

// noteRefusedSet records a set that was too large to reach its lock.
func (ch *channel) noteRefusedSet(tag uint64) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if l := ch.locks[tag]; l != nil && l.isWritable {
		l.hasFailedSet = true
	}
}

func (ch *channel) answerDone(r requestline.Request, isValid bool) {
	valid := 0
	if isValid {
		valid = 1
	}
	ch.answer("done tag=%d id=%d errno=0 valid=%d", r.Tag, r.ID, valid)
}

// release releases a lock or withdraws its request, and answers whether the lock lasted until then.
func (ch *channel) release(c *lockd.Call, l *channelLock, h *handle, r requestline.Request) {
	ch.mu.Lock()
	r.MarksValue = r.MarksValue || l.hasFailedSet
	ch.mu.Unlock()
	if r.MarksValue && h.lock.Mode().Writes() {
		ch.channels.writer.setInvalidatesAtClose(h, true)
		ch.channels.writer.invalidateUnlessPersistent(c, h)
	}
	answer := feed.Answer{Head: fmt.Sprintf("released tag=%d errno=0", r.Tag)}
	if h.isLost(0) {
		head := fmt.Sprintf("released tag=%d errno=%d reason=", r.Tag, syscall.EIO)
		answer = feed.Answer{Head: head, Tail: []byte(ch.channels.notices.awaitLossReason(c, h)), IsTailOptional: true}
	}
	ch.feed.AnswerAfter(func() { ch.closeHandles(r.MarksValue, l.fileID) }, answer)
}

// closeUnfinished closes handles as if their holder had been killed. It ignores the ID 0.
func (ch *channel) closeUnfinished(fileIDs ...uint64) { ch.closeHandles(true, fileIDs...) }

func (ch *channel) closeHandles(marksValues bool, fileIDs ...uint64) {
	// Choose the marks first, because one close can grant another of the requests.
	handles := make([]*handle, 0, len(fileIDs))
	for _, id := range fileIDs {
		if h := ch.channels.backgroundOpens.removeHandle(id); h != nil {
			ch.channels.writer.setInvalidatesAtClose(h, marksValues && h.lock.Mode().Writes())
			handles = append(handles, h)
		}
	}
	for _, h := range handles {
		h.close()
	}
}
