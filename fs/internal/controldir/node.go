package controldir

import (
	"os"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
)

// controlNode is a file or directory of .lockfs: a controlFile or a controlDir. Its type must be
// comparable, because equal nodes share a node id.
type controlNode interface {
	// attr fills in the permissions, the owner and the times. It returns false if the thing that
	// the node shows does not exist any longer. The caller has filled in the attributes of a file
	// that every user may read.
	attr(f *FS, c *lockd.Call, a *fuse.Attr) bool
}

// controlFile is a file of .lockfs. Its contents are those of the moment of the open.
type controlFile interface {
	controlNode
	// checkOpen returns the error for a caller that may not open the file with these flags of
	// open(2).
	checkOpen(c *lockd.Call, flags uint32) syscall.Errno
	open(f *FS, c *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno)
}

// controlDir is a directory of .lockfs.
type controlDir interface {
	controlNode
	lookup(f *FS, name string) (controlNode, bool)
	// list returns the entries without "." and "..". See dirEntry.
	list(f *FS) []fuse.DirEntry
}

// publicFile is embedded in the types of control files that every user may read.
type publicFile struct{}

func (publicFile) attr(*FS, *lockd.Call, *fuse.Attr) bool { return true }

func (publicFile) checkOpen(_ *lockd.Call, flags uint32) syscall.Errno {
	return virtualfile.CheckReadOnly(flags)
}

// privateFile is embedded in the types of control files that only root and the daemon's own user
// may read.
type privateFile struct{}

func (privateFile) attr(_ *FS, _ *lockd.Call, a *fuse.Attr) bool {
	a.Mode, a.Uid = syscall.S_IFREG|0o400, DaemonUID
	return true
}

func (privateFile) checkOpen(c *lockd.Call, flags uint32) syscall.Errno {
	if errno := virtualfile.CheckReadOnly(flags); errno != 0 {
		return errno
	}
	return checkDaemonUser(c)
}

// DaemonUID is the user that this process runs as. That user has access to all of this process's
// data anyway, so it may read the private control files and give commands.
var DaemonUID = uint32(os.Geteuid())

// checkDaemonUser refuses callers other than root and the daemon's own user. The kernel has checked
// the file's permissions, but lets processes with certain capabilities pass.
func checkDaemonUser(c *lockd.Call) syscall.Errno {
	if c.UID != 0 && c.UID != DaemonUID {
		return syscall.EACCES
	}
	return 0
}

// fillAttr writes the attributes of a node, except its inode number. It returns false if the node
// does not exist any longer.
func (f *FS) fillAttr(c *lockd.Call, node controlNode, a *fuse.Attr) bool {
	*a = fuse.Attr{Nlink: 1, Blksize: virtualfile.BlockSize, Mode: syscall.S_IFREG | 0o444}
	if !node.attr(f, c, a) {
		return false
	}
	if a.Mode&syscall.S_IFMT == syscall.S_IFREG {
		virtualfile.ShowSize(a)
	}
	return true
}

// dirEntry makes an entry of a listing. A control node gets its own inode number only at the
// LOOKUP. The listing shows the number of the resource behind the entry or, with ino 0, of the
// directory that is listed: readers ignore entries with the number 0.
func dirEntry(name string, dir bool, ino uint64) fuse.DirEntry {
	mode := uint32(syscall.S_IFREG)
	if dir {
		mode = syscall.S_IFDIR
	}
	return fuse.DirEntry{Name: name, Mode: mode, Ino: ino}
}
