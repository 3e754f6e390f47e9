package cli

import (
	"errors"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// resource is the lockable file or directory that a command-line path refers to.
type resource struct {
	mount control.Mount
	path  string // relative to the mount's root; "" for the root itself
	isDir bool
}

// findResource resolves a command-line path. The path may be inside a mount, or be relative to the
// root of the tree as `lockfs ls` prints it. DIR/.lock refers to the directory DIR.
func findResource(op, path string) (r resource, err error) {
	r.mount, r.path, err = control.Find(op, path)
	if errors.Is(err, lockfile.ErrNotMounted) {
		if inMount, exists := findListedPath(op, path); exists {
			r.mount, r.path, err = control.Find(op, inMount)
		}
	}
	if err != nil {
		return r, err
	}
	r.isDir, err = r.mount.IsDir(r.path)
	if err != nil {
		return r, exit.Of(op, path, err)
	}
	if control.IsLockFile(r.mount.PathInMount(r.path)) {
		r.path, r.isDir = strings.TrimPrefix(filepath.Dir("/"+r.path), "/"), true
	}
	return r, nil
}

// findListedPath maps a path as `lockfs ls` prints it, starting at the root of the tree, to its
// location in the default mount. Listings escape unprintable characters but not backslashes, so it
// tries the literal name before the unescaped one.
func findListedPath(op, path string) (inMount string, exists bool) {
	m, _, err := control.Find(op, "")
	if err != nil || !filepath.IsAbs(path) {
		return "", false
	}
	names := []string{path}
	if unescaped, err := strconv.Unquote(`"` + strings.ReplaceAll(path, `"`, `\"`) + `"`); err == nil {
		names = append(names, unescaped)
	}
	for _, name := range names {
		rel := filepath.Clean(name)[1:]
		if _, err := m.IsDir(rel); err == nil || errors.Is(err, unix.EACCES) {
			return m.PathInMount(rel), true
		}
	}
	return "", false
}

// listing returns the directory, relative to .lockfs/held and .lockfs/waiting, that lists the
// resource's locks.
func (r resource) listing() string {
	if r.isDir {
		return filepath.Join(r.path, ".lock")
	}
	return r.path
}

// holders returns the held locks of the resource.
func (r resource) holders() ([]control.Lock, error) {
	held, err := r.mount.HeldAt(r.listing())
	return r.ownLocks(held), err
}

// ownLocks filters the resource's listing down to its own locks. The listing DIR/.lock mixes the
// directory's locks with those of a regular file named .lock. A file's locks may be listed under
// another hard link, so the filter compares with the directory's path rather than the file's.
func (r resource) ownLocks(locks []control.Lock) []control.Lock {
	dir := filepath.Dir("/" + r.listing())
	return slices.DeleteFunc(locks, func(l control.Lock) bool { return (l.Fields.Get("path") == dir) != r.isDir })
}

// explainDenial adds advice about the permissions needed to list locks to an EACCES error, whose
// default advice is about lock modes. It returns other errors unchanged.
func explainDenial(err error) error {
	if e := (*exit.Error)(nil); errors.As(err, &e) && e.What == "" && errors.Is(err, unix.EACCES) {
		e.Do = "to see locks, you need search permission on all directories above them, and for a directory also read and search permission on the directory itself"
	}
	return err
}
