package fs

import (
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// openAliasFile answers OPEN of name@events, name@token or name@sequencer.
func (f *FS) openAliasFile(cancel <-chan struct{}, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	n := f.host.View().Node(nodeid.Resource(a.node))
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	if errno := virtualfile.CheckReadOnly(in.Flags); errno != 0 {
		return fuse.Status(errno)
	}
	c := f.call(&in.InHeader, cancel)
	if a.Kind == alias.Events {
		return f.replyVirtual(in, f.notices.Subscribe(c, n.Ino, in.Flags), out)
	}
	text, errno := f.describeOwnLock(c, a.Kind, n)
	if errno != 0 {
		return fuse.Status(errno)
	}
	return f.replyVirtual(in, &virtualfile.Text{Bytes: text}, out)
}

// describeOwnLock returns the text of name@token or name@sequencer for the caller's lock on a resource: see ownLock.
func (f *FS) describeOwnLock(c *lockd.Call, kind alias.Kind, n *state.Node) ([]byte, syscall.Errno) {
	c.ParkOnce() // ownLock reads files of /proc
	h, errno := f.ownLock(c.PID, n.Ino)
	if errno != 0 {
		return nil, errno
	}
	s, errno := h.sequencer()
	if errno != 0 {
		return nil, errno
	}
	if kind == alias.Token {
		return append(strconv.AppendUint(nil, s.Token, 10), '\n'), 0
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

// IsAlias reports whether an inode number, as stat(2) returns it in a mount, is that of an alias.
func IsAlias(ino uint64) bool { return nodeid.IsAlias(ino) }

// Resource returns the name of the file or directory behind an alias. It returns any other name
// unchanged.
func Resource(name string) string { return alias.Resource(name) }

// aliasNode is an alias of one file. Equal aliases share an inode. If each LOOKUP made a new one, the kernel would drop the name for all
// other processes that are looking it up, and thousands that open one alias at once would drop it over and over. The attributes of the
// inode are not cached: each LOOKUP and each check of permissions computes them.
type aliasNode struct {
	alias.Alias
	node uint64 // node id of the file, or of the directory's .lock file
}
