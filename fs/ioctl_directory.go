package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
)

// The kernel handles flock(2) on a directory itself, but forwards ioctl(2). Through ioctls, a
// directory descriptor can therefore hold the directory's lock, just like a descriptor of
// DIR/.lock. Its first such request creates a handle, which has its own ID in the handle table and
// is closed by the directory's RELEASEDIR.
//
// The kernel sends neither POLL nor FLUSH for a directory, so the holder of such a lock cannot wait
// for notices or write the directory's value.

// isDirectoryIoctl reports whether an ioctl is supported on directory descriptors.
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

// ensureLockHandle returns the handle for the directory's lock, creating it on the first call. The
// first caller's permissions on the directory determine which locks can be taken through that
// handle.
func (d *dirHandle) ensureLockHandle(f *FS, c *lockd.Call) (*handle, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h, ok := f.handles.get(d.lockID).(*handle); ok {
		return h, 0
	}

	n := f.host.View().Node(d.ino)
	switch {
	case n == nil:
		return nil, syscall.ESTALE
	case !f.permissions.VisibilityOf(c).User.MaySearch(n): // same as opening DIR/.lock
		return nil, syscall.EACCES
	}
	if err := f.host.Memory().Check(c.UID, fileBytes); err != nil {
		return nil, errno(err, lockCall)
	}

	h := &handle{fs: f, ino: d.ino, permissions: f.permissions.OnFile(c, n, 0)}
	h.initLock(d.ino, d.opener, d.openedAt)
	h.lock.OpenerUID = c.UID
	f.host.NoteHeirClose(&h.lock) // without FLUSH, we never see an heir's close
	f.openNodes.Add(d.ino, c.UID, false)
	d.lockID = f.handles.add(h, c.UID)
	return h, 0
}
