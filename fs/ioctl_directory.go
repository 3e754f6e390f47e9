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
	if !isDirectoryIoctl(cmd) || d.dirs.rules.hasDomains {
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
	if h := d.dirs.handles.getHandle(d.lockID); h != nil {
		return h, 0
	}

	n := d.dirs.host.View().Node(d.ino)
	switch {
	case n == nil:
		return nil, syscall.ESTALE
	case !d.dirs.permissions.VisibilityOf(c).User.MaySearch(n): // same as opening DIR/.lock
		return nil, syscall.EACCES
	}
	if err := d.dirs.host.Memory().Check(c.UID, fileBytes); err != nil {
		return nil, errno(err, lockCall)
	}

	h := d.dirs.handleParts.newHandle(d.ino, opening{node: d.ino, thread: d.opener, uid: c.UID, openedAt: d.openedAt})
	h.permissions = d.dirs.permissions.OnFile(c, n, 0)
	d.dirs.host.NoteHeirClose(&h.lock) // without FLUSH, we never see an heir's close
	d.dirs.openNodes.Add(d.ino, c.UID, false)
	d.lockID = d.dirs.handles.add(h, c.UID)
	return h, 0
}
