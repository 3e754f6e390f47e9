package supervise

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// This file avoids package os, because the Go runtime adds every os.File to the network poller. A
// hung daemon could then block the very process that has to kill the command.

const directoryFlags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC

// reclaimPaths returns the paths at which to look for a lock file after an outage. dev is the
// device number of the file's mount.
//
// The first is the given path without symbolic links, because if the file is gone, findRenamed must
// reach the daemon through the directories above it. The others lead through the remaining mounts
// of the same file system, because a bind mount stays disconnected when the daemon restarts.
func reclaimPaths(path string, dev uint64) ([]string, error) {
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	mounts, err := lockfile.Mounts()
	if err != nil {
		return nil, err
	}

	treePath := ""
	for _, m := range mounts {
		if below, isInside := strings.CutPrefix(resolved+"/", m.Point+"/"); isInside && m.Dev == dev {
			treePath = filepath.Join(m.Root, below)
		}
	}
	paths := []string{resolved}
	for _, m := range mounts {
		showsFile := treePath != "" && m.Dev == dev && m.Root == "/"
		if other := filepath.Join(m.Point, treePath); showsFile && !slices.Contains(paths, other) {
			paths = append(paths, other)
		}
	}
	return paths, nil
}

// openInode opens a lock file without locking it. It returns ENOENT if path now refers to a
// different inode.
func openInode(path string, inode uint64) (int, error) {
	fd, err := lockfile.OpenExisting(path, unix.O_NONBLOCK)
	if st := (unix.Stat_t{}); err == nil && unix.Fstat(fd, &st) == nil && st.Ino != inode {
		unix.Close(fd)
		return -1, unix.ENOENT
	}
	return fd, err
}

// findRenamed returns the new path of a locked file that has been renamed. It searches the daemon's
// list of held locks for the file's inode. ENOKEY means that the daemon is running and has no such
// lock. Any other error means that the search was inconclusive.
func findRenamed(path string, inode uint64) (string, error) {
	// In the posix view, a directory's lock file is under .lockfs/tree, whose directories do not
	// support ioctls.
	dir, _, isInTree := strings.Cut(filepath.Dir(path)+"/", "/.lockfs/tree/")
	dir = filepath.Clean(dir)
	fd, err := unix.Open(dir, directoryFlags, 0)
	for errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		dir = filepath.Dir(dir)
		fd, err = unix.Open(dir, directoryFlags, 0)
	}
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	if err := checkDaemon(fd); err != nil {
		return "", err
	}

	found := ""
	tree, err := lockfile.Locate(dir)
	switch {
	case errors.Is(err, lockfile.ErrPartlyMounted):
		err = nil // there is no .lockfs to search
	case err != nil:
	case isInTree:
		found, err = findInode(tree.ControlPath("held"), tree.ControlPath("tree"), inode)
	default:
		found, err = findInode(tree.ControlPath("held"), tree.Point, inode)
	}
	if found != "" || err != nil {
		return found, err
	}

	// If the file system was mounted or unmounted during the search, findInode may have seen only
	// the underlying directory. So before declaring the lock gone, look for the file again, and
	// check that the same file system is still mounted. checkDaemon cannot tell, because fd keeps
	// working after an unmount.
	var file, before, after unix.Stat_t
	if unix.Stat(path, &file) == nil && file.Ino == inode {
		return path, nil
	}
	if err := cmp.Or(unix.Fstat(fd, &before), unix.Stat(dir, &after), checkDaemon(fd)); err != nil || before.Dev != after.Dev {
		return "", cmp.Or(err, lockfile.ErrNotMounted)
	}
	return "", unix.ENOKEY
}

// checkDaemon returns nil if the directory with descriptor dir is served by a running daemon.
func checkDaemon(dir int) error {
	_, err := ioc.InfoOf(dir)
	return err
}

// findInode searches at and below path for a locked file with the given inode number. It returns
// the file's path, or "" if there is none. The listing argument is the directory under .lockfs/held
// that mirrors path, and shows which files are locked.
func findInode(listing, path string, inode uint64) (string, error) {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err == nil && st.Ino == inode {
		return path, nil
	} else if err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return "", unlessInvisible(err)
	}

	fd, err := unix.Open(listing, directoryFlags, 0)
	if err != nil {
		return "", unlessInvisible(err)
	}
	defer unix.Close(fd)
	for entries := make([]byte, 4096); ; {
		n, err := unix.ReadDirent(fd, entries)
		if n <= 0 {
			return "", unlessInvisible(err)
		}
		_, _, names := unix.ParseDirent(entries[:n], -1, nil)
		for _, name := range names {
			if found, err := findInode(listing+"/"+name, path+"/"+name, inode); found != "" || err != nil {
				return found, err
			}
		}
	}
}

// unlessInvisible returns nil if err only means that the file is missing or inaccessible to this
// user. It returns other errors unchanged.
func unlessInvisible(err error) error {
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.ENAMETOOLONG) {
		return nil
	}
	return err
}
