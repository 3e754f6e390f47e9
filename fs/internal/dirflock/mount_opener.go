package dirflock

import (
	"errors"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A mountOpener opens the directories of a mount for the helper.
//
// A descriptor makes its mount busy. The helper closes its own a moment after the program does, and
// the program may be using a bind mount, so umount(8) could fail for no visible reason. If it has
// the privilege, the opener therefore works in a clone of the mount that is attached nowhere.
type mountOpener struct {
	mountPoint string
	dev        uint64

	mu        sync.Mutex
	hasClone  bool
	cloneRoot int
}

// cloneLifetime is how long a clone is reused, since making one is slow. It must be short, because
// a clone keeps the daemon from noticing an unmount.
const cloneLifetime = 100 * time.Millisecond

// rootIno is the inode number of the root of every FUSE mount.
const rootIno = 1

// pathFlags open a directory without an OPENDIR, and without read permission.
const pathFlags = unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC

var (
	errMoved      = errors.New("its path does not lead to it")
	errNotMounted = errors.New("the mount is not at its mount point")
)

// openDirectory opens the directory with the given inode number and path in the tree.
func (o *mountOpener) openDirectory(ino uint64, path string) (int, error) {
	dir, err := o.openRoot()
	if err != nil {
		return -1, err
	}

	rest := "." + path
	for len(rest) >= unix.PathMax {
		cut := strings.LastIndexByte(rest[:unix.PathMax], '/')
		if dir, err = descend(dir, rest[:cut], pathFlags); err != nil {
			return -1, err
		}
		rest = "." + rest[cut:]
	}
	// These are the flags of opendir(3), for which the daemon does not call the helper.
	if dir, err = descend(dir, rest, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NONBLOCK|unix.O_CLOEXEC); err != nil {
		return -1, err
	}
	if !o.isInode(dir, ino) {
		_ = unix.Close(dir)
		return -1, errMoved
	}
	return dir, nil
}

// descend opens a path below dir, and closes dir.
func descend(dir int, path string, flags uint64) (int, error) {
	defer unix.Close(dir)
	fd, err := unix.Openat2(dir, path, &unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) {
		return -1, errMoved
	}
	return fd, err
}

// openRoot returns a new descriptor for the mount's root.
func (o *mountOpener) openRoot() (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.hasClone {
		root, err := unix.Open(o.mountPoint, pathFlags, 0)
		if err != nil {
			return -1, err
		}
		if !o.isInode(root, rootIno) {
			_ = unix.Close(root)
			return -1, errNotMounted
		}
		clone, err := unix.OpenTree(root, "", unix.AT_EMPTY_PATH|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		if err != nil {
			return root, nil // without the privilege, the mount itself will do
		}
		_ = unix.Close(root)
		o.cloneRoot = clone
		o.hasClone = true
		time.AfterFunc(cloneLifetime, o.closeClone)
	}
	return unix.FcntlInt(uintptr(o.cloneRoot), unix.F_DUPFD_CLOEXEC, 0)
}

// closeClone unmounts the clone lazily. Directories that are open in it stay usable.
func (o *mountOpener) closeClone() {
	o.mu.Lock()
	defer o.mu.Unlock()
	_ = unix.Close(o.cloneRoot)
	o.hasClone = false
}

// isInode reports whether fd refers to the given inode of the mount. It sends no request.
func (o *mountOpener) isInode(fd int, ino uint64) bool {
	var st unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st)
	return err == nil && unix.Mkdev(st.Dev_major, st.Dev_minor) == o.dev && st.Ino == ino
}
