package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/follow"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// This file connects handles to feeds; see package feed.

// openFeed handles the OPEN of name@events,feed=ID.
func (t *channels) openFeed(in *fuse.OpenIn, id uint64, out *fuse.OpenOut) fuse.Status {
	file, errno := t.feeds.Open(feed.Key{UID: in.Uid, ID: id})
	if errno != 0 {
		return fuse.Status(errno)
	}
	return t.addUnflushedFile(in, &feedFile{t, file}, out)
}

// openStreamWithFeed handles the OPEN of name@events,feed=ID,tag=N.
func (gf *generatedFiles) openStreamWithFeed(c *lockd.Call, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	file := gf.findFeed(in.Uid, a.FeedID)
	if file == nil {
		return fuse.Status(syscall.ENXIO)
	}
	stream := gf.noticeSource.Subscribe(c, nodeid.Resource(a.node), in.Flags|syscall.O_NONBLOCK)
	stream.JoinFeed(file, a.Tag)
	return gf.reply(in, stream, out)
}

// openFollowStream handles the OPEN of dir/.lock@nl,follow=SUBJECT, which may name a feed.
func (gf *generatedFiles) openFollowStream(c *lockd.Call, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	file := gf.findFeed(in.Uid, a.FeedID)
	if a.FeedID != 0 && file == nil {
		return fuse.Status(syscall.ENXIO)
	}
	r := follow.Request{Following: a.Follow, Dir: nodeid.Resource(a.node), IsBlocking: in.Flags&syscall.O_NONBLOCK == 0 && file == nil}
	stream, errno := gf.followers.Open(c, r, gf.permissions.VisibilityOf(c).User)
	if errno != 0 {
		return fuse.Status(errno)
	}
	if file != nil {
		stream.JoinFeed(file, a.Tag)
	}
	return gf.reply(in, stream, out)
}

// requestWithFeed requests a lock whose outcome is reported by a feed. Not even a try-lock waits for
// its outcome, which takes a second if the holder's host is silent.
func (fl *fileLocks) requestWithFeed(c *lockd.Call, h *handle, r lockd.Request, o openRequest) syscall.Errno {
	if fl.notices.joinFeed(h, o.feedID, o.tag, o.reportsBlocking) == nil {
		return syscall.ENXIO
	}
	return errno(fl.requestAsync(c, h, r), lockCall)
}

func (m *core) findFeed(uid uint32, id uint64) *feed.Feed {
	return m.feeds.Find(feed.Key{UID: uid, ID: id})
}

// findByFeed returns the handle that an alias names by its feed and tag. It must be a handle of
// the alias's own file.
func (lf *lockFinder) findByFeed(uid uint32, o openRequest) (*handle, syscall.Errno) {
	file := lf.findFeed(uid, o.feedID)
	if file == nil {
		return nil, syscall.ENXIO
	}
	h, ok := file.Find(o.tag).(*handle)
	if !ok || h.ino != o.ino {
		return nil, syscall.ENXIO
	}
	return h, 0
}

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

// FeedStatus implements [feed.Request].
func (h *handle) FeedStatus() feed.Status { return h.parts.notices.feedStatus(h) }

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
