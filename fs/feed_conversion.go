package fs

import (
	"errors"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
)

// This file converts locks for programs that have no ioctl(2). They name a lock by its feed and tag,
// as in NAME@pr,convert=1,feed=ID,tag=N, and read the outcome from the feed.

// feedConversion is the latest conversion that was requested through an alias.
type feedConversion struct {
	id        uint32 // chosen by the program; 0 if there was none
	isWaiting bool
	errno     syscall.Errno
}

// noteNotice finishes the conversion if the notice is its outcome.
func (c *feedConversion) noteNotice(n *notice.Notice) (isOutcome bool) {
	isOutcome = c.isWaiting && (n.Kind == notice.Converted || n.Kind == notice.Failed)
	if isOutcome {
		c.isWaiting = false
		c.errno = errno(n.Err, lockCall)
	}
	return isOutcome
}

// openConversion handles the OPEN of an alias with the convert= or cancel option. The descriptor
// that it returns is an empty file.
func (gf *generatedFiles) openConversion(c *lockd.Call, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	h, errno := gf.finder.findByFeed(in.Uid, a.openRequest())
	if errno != 0 {
		return fuse.Status(errno)
	}

	// Add the descriptor first, because the OPEN must not fail once the lock has changed.
	if st := gf.reply(in, &virtualfile.Text{}, out); st != fuse.OK {
		return st
	}
	errno = gf.locks.changeByAlias(c, h, a)
	if errno != 0 {
		gf.handles.remove(out.Fh)
	}
	return fuse.Status(errno)
}

func (fl *fileLocks) changeByAlias(c *lockd.Call, h *handle, a aliasNode) syscall.Errno {
	if errno := h.lockTurnstile.Enter(c, false); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()

	if a.Kind == alias.Convert {
		return fl.startFeedConversion(c, h, a)
	}
	if fl.notices.latestFeedConversion(h).isWaiting && fl.host.Cancel(&h.lock) {
		h.Notice(notice.Notice{Kind: notice.Failed, Mode: h.lock.Mode(), Err: syscall.ECANCELED})
	}
	return 0
}

// startFeedConversion is the counterpart of ioctlConvert. The caller must hold h.lockTurnstile.
func (fl *fileLocks) startFeedConversion(c *lockd.Call, h *handle, a aliasNode) syscall.Errno {
	previous := fl.notices.latestFeedConversion(h)
	if previous.isWaiting && !h.isLost(0) {
		return syscall.EBUSY
	}

	r := a.openRequest().lockRequest(false)
	r.Opens = false
	fl.writer.endLostLoan(h)
	fl.notices.dropBlocking(h) // those from before the previous conversion
	fl.notices.setFeedConversion(h, feedConversion{id: a.Conversion, isWaiting: true})
	err := fl.convert(c, h, r, true)
	if err == nil {
		fl.writer.setInvalidatesAtClose(h, a.Flags&ioc.IvClose != 0)
		return 0
	}

	fl.notices.setFeedConversion(h, previous)
	if failed, isCommitFailure := errors.AsType[commitFailure](err); isCommitFailure {
		return failed.errno
	}
	return errno(err, lockCall)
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
