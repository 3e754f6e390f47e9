package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// This file connects handles to feeds; see package feed.

// joinFeed adds the handle to a feed of the user who opened it. It returns nil if there is no such
// feed, or if the handle has been closed.
func (ln *lockNotices) joinFeed(h *handle, id, tag uint64, reportsBlocking bool) *feed.Topic {
	file := ln.findFeed(h.lock.OpenerUID, id)
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if file == nil || h.isClosed {
		return nil
	}
	ln.ensureQueue(h).feedTopic = file.Join(tag, h)
	h.notices.reportsBlocking = reportsBlocking
	return h.notices.feedTopic
}

// rejoinFeed links a handle to its feed, if any, once a reload has imported both.
func (ln *lockNotices) rejoinFeed(h *handle, x *HandleHandover) {
	if x.FeedID == 0 {
		return
	}
	if topic := ln.joinFeed(h, x.FeedID, x.Tag, x.ReportsBlocking); topic != nil {
		ln.setFeedConversion(h, feedConversion{id: x.Conversion, isWaiting: x.IsConverting, errno: syscall.Errno(x.ConversionErrno)})
		topic.NoteChange()
	}
}

// feedStatus returns what the handle's feed reports about its lock.
func (ln *lockNotices) feedStatus(h *handle) feed.Status {
	// Read the conversion first, so that its outcome never comes with the old mode.
	conversion := ln.latestFeedConversion(h)
	mode := h.lock.Mode()
	grant := feed.Status{Outcome: feed.Granted, Mode: mode, Token: h.lock.Token()}
	if conversion.isWaiting {
		grant.Outcome = feed.Waiting
	} else if conversion.id != 0 {
		grant.Outcome = feed.Converted
		grant.Conversion = conversion.id
		grant.Errno = conversion.errno
	}
	sendsValue := ln.sendsValueWithGrant(h, mode)
	if n := h.currentNode(); n != nil {
		grant.ValueSize = len(ln.rules.shownValue(n.Value, n.Invalid))
		grant.IsValid = !n.Invalid
		if sendsValue {
			grant.Value = n.Value
		}
	}

	// Check for a loss last, so that the token and the size were read under the lock.
	if ln.host.CheckLock(&h.lock) != nil {
		return feed.Status{Outcome: feed.Lost, Reason: ln.lossReason(h)}
	}

	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if mode != queue.None {
		grant.IsBlocking = h.notices.reportsBlocking && h.notices.hasBlocking(mode)
		return grant
	}
	if err := h.notices.requestErr; err != nil {
		return feed.Status{Outcome: feed.Failed, Errno: errno(err, lockCall)}
	}
	return feed.Status{Outcome: feed.Waiting}
}

// sendsValueWithGrant reports whether the value can be read without a wait, as by getValue.
func (ln *lockNotices) sendsValueWithGrant(h *handle, mode queue.Mode) bool {
	if !h.isOfChannel() || !mode.Reads() || !h.permissions.Includes(permission.Read) {
		return false
	}
	return !h.needsLinearizableRead() && ln.hostMounts.pendingOps.DoneOf(h.ino) == nil
}

// hasJoinedFeed is false for a moment after a handle has replaced its placeholder.
func (ln *lockNotices) hasJoinedFeed(h *handle) bool {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	return h.notices != nil && h.notices.feedTopic != nil
}

// reportLossFirst makes the feed report a loss, if there is one, ahead of any later answer.
func (ln *lockNotices) reportLossFirst(c *lockd.Call, h *handle) {
	if !h.isLost(0) || !ln.hasJoinedFeed(h) {
		return
	}
	ln.awaitLossReason(c, h)
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	h.notices.feedTopic.NoteChange()
}

func (ln *lockNotices) latestFeedConversion(h *handle) feedConversion {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	return h.notices.conversion
}

func (ln *lockNotices) setFeedConversion(h *handle, conversion feedConversion) {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	h.notices.conversion = conversion
	if !conversion.isWaiting {
		h.notices.feedTopic.NoteChange() // the feed may have skipped the lock in the meantime
	}
}
