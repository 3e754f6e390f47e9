package fs

import (
	"syscall"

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

func (d *dirHandle) handleForIoctl(c *lockd.Call, cmd uint32) (*handle, syscall.Errno) {
	if !isDirectoryIoctl(cmd) || d.fs.rules.hasDomains {
		return nil, 0
	}
	return d.ensureLockHandle(c)
}

// ensureLockHandle returns the handle for the directory's lock, creating it on the first call. The
// first caller's permissions on the directory determine which locks can be taken through that
// handle.
func (d *dirHandle) ensureLockHandle(c *lockd.Call) (*handle, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h := d.fs.handles.getHandle(d.lockID); h != nil {
		return h, 0
	}

	n := d.fs.host.View().Node(d.ino)
	switch {
	case n == nil:
		return nil, syscall.ESTALE
	case !d.fs.permissions.VisibilityOf(c).User.MaySearch(n): // same as opening DIR/.lock
		return nil, syscall.EACCES
	}
	if err := d.fs.host.Memory().Check(c.UID, fileBytes); err != nil {
		return nil, errno(err, lockCall)
	}

	h := &handle{fs: d.fs, ino: d.ino, permissions: d.fs.permissions.OnFile(c, n, 0)}
	h.initLock(d.ino, d.opener, d.openedAt)
	h.lock.OpenerUID = c.UID
	d.fs.host.NoteHeirClose(&h.lock) // without FLUSH, we never see an heir's close
	d.fs.openNodes.Add(d.ino, c.UID, false)
	d.lockID = d.fs.handles.add(h, c.UID)
	return h, 0
}
