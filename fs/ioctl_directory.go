package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
)

// The kernel keeps flock(2) on a directory to itself, but passes ioctl(2) on. So the descriptor of
// a directory can hold the directory's lock, as one of DIR/.lock does. At its first request it gets
// a handle, which has an id of its own in the table and ends with the directory's RELEASEDIR.
//
// The kernel sends neither POLL nor FLUSH for a directory. So such a lock has no notices to wait
// for, and cannot write the directory's value.

// isDirectoryIoctl reports whether the descriptor of a directory takes a request.
func isDirectoryIoctl(cmd uint32) bool {
	switch cmd {
	case ioc.CmdInfo, ioc.CmdRequest, ioc.CmdConvert, ioc.CmdCancel, ioc.CmdRelease, ioc.CmdEndPersistence,
		ioc.CmdToken, ioc.CmdSequencer, ioc.CmdUpdate:
		return true
	}
	return false
}

// ioctlHandle returns the handle for an IOCTL, or nil if the descriptor has none.
func (f *FS) ioctlHandle(c *lockd.Call, in *fuse.IoctlIn) (*handle, syscall.Errno) {
	switch file := f.handles.get(in.Fh).(type) {
	case *handle:
		return file, 0
	case *dirHandle:
		if isDirectoryIoctl(in.Cmd) && !f.rules.hasDomains {
			return file.ensureLockHandle(f, c)
		}
	}
	return nil, 0
}

// ensureLockHandle returns the handle for the lock of the directory. It has the rights of the first
// caller.
func (d *dirHandle) ensureLockHandle(f *FS, c *lockd.Call) (*handle, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h, ok := f.handles.get(d.lockID).(*handle); ok {
		return h, 0
	}
	v := f.host.View()
	n := v.Node(d.ino)
	switch {
	case !v.HasDirectoryDescriptorLocks():
		// version 0.3 could take the mount over, and would never close the handle
		return nil, syscall.EOPNOTSUPP
	case n == nil:
		return nil, syscall.ESTALE
	case !f.permissions.VisibilityOf(c).User.MaySearch(n): // as for the name DIR/.lock
		return nil, syscall.EACCES
	}
	if err := f.host.Memory().Check(c.UID, fileBytes); err != nil {
		return nil, errno(err, lockCall)
	}
	h := &handle{fs: f, ino: d.ino, permissions: f.permissions.OnFile(c, n, 0)}
	h.initLock(d.ino, d.opener, d.openedAt)
	h.lock.OpenerUID = c.UID
	f.host.NoteHeirClose(&h.lock) // other processes may close the descriptor unnoticed
	f.openNodes.Add(d.ino, c.UID, false)
	d.lockID = f.handles.add(h, c.UID)
	return h, 0
}
