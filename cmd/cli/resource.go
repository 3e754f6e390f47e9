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
	r.mount, r.path, err = findTreePath(op, path)
	if err != nil {
		return r, err
	}
	r.isDir, err = r.mount.IsDir(r.path)
	if err != nil {
		return r, r.mount.LookupError(op, path, r.path, err)
	}
	if control.IsLockFile(r.mount.PathInMount(r.path)) {
		r.path, r.isDir = strings.TrimPrefix(filepath.Dir("/"+r.path), "/"), true
	}
	return r, nil
}

// findTreePath is like control.FindKey, but also accepts a path as the listings print it.
func findTreePath(op, path string) (control.Mount, string, error) {
	m, rel, err := control.FindKey(op, path)
	if errors.Is(err, lockfile.ErrNotMounted) {
		if inMount, exists := findListedPath(op, path); exists {
			return control.FindKey(op, inMount)
		}
	}
	return m, rel, err
}

// findListedPath takes a path relative to the root of the tree, as `lockfs ls` prints it, and
// returns its location in the default mount. Listings escape unprintable characters but not
// backslashes, so a backslash may or may not start an escape sequence. findListedPath therefore
// tries the path literally first, and then with its escape sequences decoded.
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
		// Without permission or a lease, assume that it exists, so that the caller reports that cause.
		if _, err := m.IsDir(rel); err == nil || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EIO) {
			return m.PathInMount(rel), true
		}
	}
	inMount = m.PathInMount(filepath.Clean(path))
	_, isKey := control.KeyFile(inMount)
	return inMount, isKey
}

// listing returns the directory, relative to .lockfs/held and .lockfs/waiting, that lists the
// resource's locks.
func (r resource) listing() string {
	if r.isDir {
		return filepath.Join(r.path, ".lock")
	}
	return r.path
}

// holders returns the locks that are currently held on the resource.
func (r resource) holders() ([]control.Lock, error) {
	held, err := r.mount.HeldAt(r.listing())
	return r.ownLocks(held), err
}

// ownLocks filters a listing down to the locks that are on this resource. The listing for DIR/.lock
// is ambiguous: it contains the locks on the directory DIR, and those on any regular file named
// DIR/.lock.
//
// A lock is on the directory if its path field is DIR. A file's locks have no such test, because
// their path field may name another hard link.
func (r resource) ownLocks(locks []control.Lock) []control.Lock {
	dir := filepath.Dir("/" + r.listing())
	return slices.DeleteFunc(locks, func(l control.Lock) bool { return (l.Fields.Get("path") == dir) != r.isDir })
}

// explainDenial makes an EACCES error say which permissions are needed to list locks. This replaces
// the default advice for EACCES, which is about lock modes. Other errors are returned unchanged.
func explainDenial(err error) error {
	if e := (*exit.Error)(nil); errors.As(err, &e) && e.What == "" && errors.Is(err, unix.EACCES) {
		e.Do = "to see locks, you need search permission on all directories above them, and for a directory also read and search permission on the directory itself"
	}
	return err
}
