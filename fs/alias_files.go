package fs

import (
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// openAliasFile answers OPEN of name@events, name@token or name@sequencer.
func (f *FS) openAliasFile(cancel <-chan struct{}, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	n := f.host.View().Node(resourceOf(a.node))
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	if errno := checkReadOnly(in.Flags); errno != 0 {
		return fuse.Status(errno)
	}
	c := f.call(&in.InHeader, cancel)
	if a.kind == aliasEvents {
		return f.replyVirtual(in, f.subscribe(c, n.Ino, in.Flags), out)
	}
	text, errno := f.describeOwnLock(c, a.kind, n)
	if errno != 0 {
		return fuse.Status(errno)
	}
	return f.replyVirtual(in, &textFile{text}, out)
}

// describeOwnLock returns the text of name@token or name@sequencer for the caller's lock on a resource: see ownLock.
func (f *FS) describeOwnLock(c *lockd.Call, kind aliasKind, n *state.Node) ([]byte, syscall.Errno) {
	c.ParkOnce() // ownLock reads files of /proc
	h, errno := f.ownLock(c.PID, n.Ino)
	if errno != 0 {
		return nil, errno
	}
	s, errno := h.sequencer()
	if errno != 0 {
		return nil, errno
	}
	if kind == aliasToken {
		return append(strconv.AppendUint(nil, s.token, 10), '\n'), 0
	}
	return append([]byte(s.String()), '\n'), 0
}

// ownLock returns the handle with the lock that the process of a thread has on a resource, through its own descriptors or inherited ones.
// The error is EINVAL if there is no such lock or more than one, and EIO if there was one and it is lost.
func (f *FS) ownLock(thread uint32, ino uint64) (own *handle, _ syscall.Errno) {
	if process.InOtherNamespace(thread) {
		return nil, syscall.EINVAL
	}
	owner, lost := process.OwnerOf(thread, process.File{}), false
	for _, file := range f.handles.all() {
		h, ok := file.(*handle)
		if !ok || h.ino != ino || h.lock.Mode() == queue.None && h.lock.Err() == nil {
			continue
		}
		if !owner.Has(process.Descriptor{Opener: h.lock.Opener, File: h.lock.File, Opened: h.lock.Opened}) {
			continue
		}
		switch {
		case f.host.CheckLock(&h.lock) != nil:
			lost = true
		case own != nil:
			return nil, syscall.EINVAL
		default:
			own = h
		}
	}
	switch {
	case own != nil:
		return own, 0
	case lost:
		return nil, syscall.EIO
	}
	return nil, syscall.EINVAL
}
