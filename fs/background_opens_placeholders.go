package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
)

// A placeholder is the handle of a background open that has no file; see background_open.go. To its
// program, it is an asynchronous request that is waiting or has failed.

const placeholderIno = 0

// open handles the OPEN of an alias with the background option.
func (s *backgroundOpens) open(cancel <-chan struct{}, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	switch {
	case in.Flags&(syscall.O_TRUNC|syscall.O_SYNC) != 0, s.rules.hasDomains:
		return fuse.EINVAL
	case a.FeedID != 0 && s.findFeed(in.Uid, a.FeedID) == nil:
		return fuse.Status(syscall.ENXIO)
	}
	if err := s.host.Memory().Check(in.Uid, fileBytes+backgroundOpenBytes); err != nil {
		return status(err, lockCall)
	}

	b := &backgroundOpen{opens: s, in: *in, alias: a}
	fileID, errno := b.start(s.call(&in.InHeader, cancel))
	out.Fh = fileID
	out.OpenFlags = fuse.FOPEN_DIRECT_IO
	return fuse.Status(errno)
}

// openForChannel is like open, for a channel's request. c describes the channel's process.
// It returns the ID of the handle.
func (s *backgroundOpens) openForChannel(c *lockd.Call, a aliasNode, flags uint32, lane *openLane) (fileID uint64, _ syscall.Errno) {
	b := &backgroundOpen{opens: s, alias: a, process: c.PID, lane: lane}
	b.in.NodeId = nodeid.Channel
	b.in.Caller = fuse.Caller{Owner: fuse.Owner{Uid: c.UID, Gid: c.GID}, Pid: c.PID}
	b.in.Flags = flags
	return b.start(c)
}

func (s *backgroundOpens) newPlaceholder(in *fuse.OpenIn) *handle {
	s.openNodes.Add(placeholderIno, in.Uid, false)
	h := s.handleParts.newHandle(placeholderIno, openingOf(in, s.host.Now()))
	h.permissions = permission.Read
	h.ownMode = true
	return h
}

// removeHandle takes a handle out of the handle table, and stops its background open, if any. It
// returns nil if the ID is unknown.
func (s *backgroundOpens) removeHandle(id uint64) *handle {
	h, ok := s.handles.remove(id).(*handle)
	if ok && h.isPlaceholder() {
		s.withdraw(id)
	}
	return h
}

// placeholderIoctl answers the ioctls that would need a placeholder's file. If isDone is false, the
// ioctl proceeds as usual, with the handle that the descriptor has by then.
func (s *backgroundOpens) placeholderIoctl(h *handle, in *fuse.IoctlIn, reply []byte) (_ syscall.Errno, isDone bool) {
	if !h.isPlaceholder() || !isHandleIoctl(in.Cmd) || len(reply) < ioc.Size(in.Cmd) {
		return 0, false
	}

	switch in.Cmd {
	case ioc.CmdNotice, ioc.CmdLease:
		return 0, false
	case ioc.CmdInfo:
		s.placeholderInfo(h).Encode(reply)
		return 0, true
	case ioc.CmdCancel, ioc.CmdRelease:
		if s.withdraw(in.Fh) {
			h.Notice(notice.Notice{Kind: notice.Failed, Err: syscall.ECANCELED})
		} else if s.handles.getHandle(in.Fh) != h {
			return 0, false
		}
		ioc.Token{}.Encode(reply)
		return 0, true
	}
	return s.notices.notGrantedErrno(h), true
}

func (s *backgroundOpens) placeholderInfo(h *handle) ioc.Info {
	info := ioc.Info{View: s.rules.ioc}
	if !s.notices.hasOutcome(h) {
		a, _ := s.aliases.Get(h.nodeID())
		info.State = ioc.Waiting
		info.Wanted = uint32(a.Mode)
	}
	return info
}
