package lockfile

import (
	"errors"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

var (
	// ErrNotMounted means that a path is not in a lockfs mount.
	ErrNotMounted = errors.New("not in a lockfs mount")
	// ErrView means that a path is in a mount with the dlmfs view, where every open takes a lock.
	ErrView = errors.New("the mount has the dlmfs view")
	// ErrPartlyMounted means that .lockfs is unreachable, as in a container that has only part of
	// the tree mounted.
	ErrPartlyMounted = errors.New("only part of the lock tree is mounted here")
)

// CheckMounted returns ErrNotMounted if an existing file or directory is not in a lockfs mount.
func CheckMounted(path string) error {
	_, err := unix.Getxattr(path, "user.lockfs.generation", nil) // every lockfs file has this attribute
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EOPNOTSUPP) {
		return ErrNotMounted
	}
	return err
}

// Mounts returns all lockfs mounts that this process sees, in the order in which they were mounted.
func Mounts() ([]mountinfo.Mount, error) {
	all, err := mountinfo.Read()
	return slices.DeleteFunc(all, func(m mountinfo.Mount) bool { return m.Type != mountinfo.LockfsType }), err
}

// WholeMount finds a mount that shows the whole tree of m's file system. It returns m itself,
// unless m is a bind mount of part of the tree. For such a bind mount, it returns the first mount
// in the list that has the same FUSE connection and shows the whole tree, if there is one.
func WholeMount(m mountinfo.Mount, mounts []mountinfo.Mount) (whole mountinfo.Mount, exists bool) {
	if m.Root == "/" {
		return m, true
	}
	for _, other := range mounts {
		if other.Dev == m.Dev && other.Root == "/" {
			return other, true
		}
	}
	return mountinfo.Mount{}, false
}

// A Tree locates a directory by a mount point and a path. The mount shows the whole lock tree,
// including .lockfs.
type Tree struct {
	Point string // the mount point
	Path  string // the directory's path from the root of the tree, starting with "/"
}

// ControlPath returns the path of a file below .lockfs.
func (t Tree) ControlPath(elem ...string) string {
	return filepath.Join(append([]string{t.Point, ".lockfs"}, elem...)...)
}

// Locate finds the lockfs tree that dir belongs to, and a mount that shows all of that tree. If dir
// is in a bind mount of a subdirectory, Locate looks for a complete mount of the same FUSE
// connection. It returns ErrPartlyMounted if there is none.
func Locate(dir string) (Tree, error) {
	place, err := mountinfo.Find(dir)
	if err != nil {
		return Tree{}, err
	}
	if place.Mount.Type != mountinfo.LockfsType {
		return Tree{}, ErrNotMounted
	}

	below, err := filepath.Rel(place.Mount.Point, place.Path)
	if err != nil {
		return Tree{}, err
	}
	t := Tree{Point: place.Mount.Point, Path: filepath.Join(place.Mount.Root, below)}
	if place.Mount.Root == "/" {
		return t, nil
	}

	mounts, err := Mounts()
	if err != nil {
		return Tree{}, err
	}
	whole, exists := WholeMount(place.Mount, mounts)
	if !exists {
		return Tree{}, ErrPartlyMounted
	}
	t.Point = whole.Point
	return t, nil
}
