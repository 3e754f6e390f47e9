package lockfile

import (
	"errors"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

var (
	// ErrNotMounted says that a path is not in a lockfs mount.
	ErrNotMounted = errors.New("not in a lockfs mount")
	// ErrView says that a path is in a mount with the view dlmfs, where every open takes a lock.
	ErrView = errors.New("the mount has the dlmfs view")
	// ErrPartlyMounted says that .lockfs cannot be reached, as in a container that has a part of
	// the tree.
	ErrPartlyMounted = errors.New("only part of the lock tree is mounted here")
)

// CheckMounted returns ErrNotMounted if an existing file or directory is not in a lockfs mount.
func CheckMounted(path string) error {
	_, err := unix.Getxattr(path, "user.lockfs.generation", nil) // every file of lockfs has it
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

// WholeMount returns m if it has the whole tree. If m is a bind mount of a part of the tree, it
// returns the first of mounts that has the whole tree of the same daemon and view, if there is one.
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

// A Tree is a mount of the whole tree, and the place of a directory in it.
type Tree struct {
	Point string // the mount point
	Path  string // of the directory in the tree, beginning with "/"
}

// ControlPath returns the path of a file below .lockfs.
func (t Tree) ControlPath(elem ...string) string {
	return filepath.Join(append([]string{t.Point, ".lockfs"}, elem...)...)
}

// Locate returns a mount of the whole tree for a directory. If the directory is in a bind mount of
// a part of the tree, that is another mount of the same daemon and view.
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
