package fs

import (
	"os"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
)

// This file answers the requests for control nodes: .lockfs in the root of a mount, and the files and directories below it. The table of
// their names is in control_root.go. To add a file, write a type that embeds publicFile or privateFile and has an open method, as in
// control_status.go, and add its line to that table.
//
// Nothing of this tree is stored, and the kernel caches nothing of it: each LOOKUP, OPEN and READDIR computes its answer anew.

// controlNode is a file or directory of .lockfs: a controlFile or a controlDir. Its type must be comparable, because equal nodes share a
// node id.
type controlNode interface {
	// attr fills in the permissions, the owner and the times. It returns false if the thing that the node shows does not exist any longer.
	// The caller has filled in the attributes of a file that every user may read.
	attr(f *FS, a *fuse.Attr) bool
}

// controlFile is a file of .lockfs. Its contents are those of the moment of the open.
type controlFile interface {
	controlNode
	// checkOpen returns the error for a caller that may not open the file with these flags of open(2).
	checkOpen(c *lockd.Call, flags uint32) syscall.Errno
	open(f *FS, c *lockd.Call, flags uint32) (virtualFile, syscall.Errno)
}

// controlDir is a directory of .lockfs.
type controlDir interface {
	controlNode
	lookup(f *FS, name string) (controlNode, bool)
	// list returns the entries without "." and "..". See controlEntry.
	list(f *FS) []fuse.DirEntry
}

// publicFile is embedded in the types of control files that every user may read.
type publicFile struct{}

func (publicFile) attr(*FS, *fuse.Attr) bool { return true }

func (publicFile) checkOpen(_ *lockd.Call, flags uint32) syscall.Errno { return checkReadOnly(flags) }

// privateFile is embedded in the types of control files that only root and the daemon's own user may read.
type privateFile struct{}

func (privateFile) attr(_ *FS, a *fuse.Attr) bool {
	a.Mode, a.Uid = syscall.S_IFREG|0o400, daemonUID
	return true
}

func (privateFile) checkOpen(c *lockd.Call, flags uint32) syscall.Errno {
	if errno := checkReadOnly(flags); errno != 0 {
		return errno
	}
	return checkDaemonUser(c)
}

func checkReadOnly(flags uint32) syscall.Errno {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		return syscall.EPERM
	}
	return 0
}

// daemonUID is the user that this process runs as. That user has access to all of this process's data anyway, so it may read the private
// control files and give commands.
var daemonUID = uint32(os.Geteuid())

// checkDaemonUser refuses callers other than root and the daemon's own user. The kernel has checked the file's permissions, but lets
// processes with certain capabilities pass.
func checkDaemonUser(c *lockd.Call) syscall.Errno {
	if c.UID != 0 && c.UID != daemonUID {
		return syscall.EACCES
	}
	return 0
}

// lookupControl answers LOOKUP of a name in a directory of .lockfs, and of .lockfs itself.
func (f *FS) lookupControl(h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	var node controlNode = controlRoot{}
	if isControl(h.NodeId) {
		parent, ok := f.controlIDs.get(h.NodeId)
		if !ok {
			return fuse.Status(syscall.ESTALE)
		}
		dir, ok := parent.(controlDir)
		if !ok {
			return fuse.ENOENT
		}
		if node, ok = dir.lookup(f, name); !ok {
			return fuse.ENOENT
		}
	}
	if l, ok := node.(lockFileOf); ok {
		return f.replyLockFile(l, out)
	}
	if !f.controlAttr(node, &out.Attr) {
		return fuse.ENOENT
	}
	id, err := f.controlIDs.add(controlBit, node, h, name)
	f.controlIDs.dropOldNames(f.invalidations)
	if err != nil {
		return status(err, forTree)
	}
	out.NodeId = id
	out.Generation = 1
	out.Ino = out.NodeId
	return fuse.OK
}

// isControlRoot reports whether a node id is that of .lockfs itself.
func (f *FS) isControlRoot(id uint64) bool {
	node, _ := f.controlIDs.get(id)
	return node == controlNode(controlRoot{})
}

// controlAttr writes the attributes of a node, except its inode number. It returns false if the node does not exist any longer.
func (f *FS) controlAttr(node controlNode, a *fuse.Attr) bool {
	*a = fuse.Attr{Nlink: maxLink, Blksize: blockSize, Mode: syscall.S_IFREG | 0o444}
	if !node.attr(f, a) {
		return false
	}
	if a.Mode&syscall.S_IFMT == syscall.S_IFREG {
		showVirtualSize(a)
	}
	return true
}

func (f *FS) getControlAttr(in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	node, ok := f.controlIDs.get(in.NodeId)
	if !ok || !f.controlAttr(node, &out.Attr) {
		return fuse.Status(syscall.ESTALE)
	}
	out.Ino = in.NodeId
	return fuse.OK
}

// openControlFile answers OPEN of a control file.
func (f *FS) openControlFile(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	node, ok := f.controlIDs.get(in.NodeId)
	if !ok {
		return fuse.Status(syscall.ESTALE)
	}
	file, ok := node.(controlFile)
	if !ok {
		return fuse.Status(syscall.EISDIR)
	}
	c := f.call(&in.InHeader, cancel)
	if errno := file.checkOpen(c, in.Flags); errno != 0 {
		return fuse.Status(errno)
	}
	opened, errno := file.open(f, c, in.Flags)
	if errno != 0 {
		return fuse.Status(errno)
	}
	return f.replyVirtual(in, opened, out)
}

// openControlDir answers OPENDIR of a directory of .lockfs. A listing can take as long as there are locks. So the
// request parks, and a user gets one listing at a time.
func (f *FS) openControlDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	node, ok := f.controlIDs.get(in.NodeId)
	if !ok {
		return fuse.Status(syscall.ESTALE)
	}
	dir, ok := node.(controlDir)
	if !ok {
		return fuse.ENOTDIR
	}
	c, turn := f.call(&in.InHeader, cancel), &f.hostMounts.listingTurns[in.Uid%uint32(len(f.hostMounts.listingTurns))]
	c.ParkOnce()
	if errno := turn.take(c, false); errno != 0 {
		return fuse.Status(errno)
	}
	defer turn.leave()
	entries := append([]fuse.DirEntry{controlEntry(".", true, 0), controlEntry("..", true, rootIno)}, dir.list(f)...)
	for i := range entries {
		if entries[i].Ino == 0 {
			entries[i].Ino = in.NodeId
		}
	}
	return f.addFile(in, &controlListing{entries}, out)
}

// controlEntry makes an entry of a listing. A control node gets its own inode number only at the LOOKUP. The listing shows the number of
// the resource behind the entry or, with ino 0, of the directory that is listed: readers ignore entries with the number 0.
func controlEntry(name string, dir bool, ino uint64) fuse.DirEntry {
	mode := uint32(syscall.S_IFREG)
	if dir {
		mode = syscall.S_IFDIR
	}
	return fuse.DirEntry{Name: name, Mode: mode, Ino: ino}
}

// controlListing is an open directory of .lockfs. Its entries are those of the moment of the OPENDIR. One without a name is left out.
type controlListing struct{ entries []fuse.DirEntry }

func (l *controlListing) readDir(offset uint64, add addEntry) {
	for i := offset; i < uint64(len(l.entries)); i++ {
		e := l.entries[i]
		e.Off = i + 1
		if e.Name != "" && !add(e) {
			return
		}
	}
}
