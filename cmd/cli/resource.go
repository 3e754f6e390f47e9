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

// resource is the file or directory that a path of the command line names.
type resource struct {
	mount control.Mount
	path  string // in the tree, "" for its root
	isDir bool
}

// findResource finds the resource of a path, which is in a mount or is one that `lockfs ls` prints.
// DIR/.lock stands for the directory.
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

// findListedPath returns where a path from the root of the tree is in the default mount. Listings
// escape unprintable characters but not backslashes, so it tries the literal name first.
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

// listing returns the directory below .lockfs/held and .lockfs/waiting that has the locks of the
// resource.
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

// ownLocks picks the locks of the resource out of its listing. The listing DIR/.lock has the locks
// of the directory, and also those of a file that is named .lock. The locks of a file may be listed
// under another name of that file.
func (r resource) ownLocks(locks []control.Lock) []control.Lock {
	dir := filepath.Dir("/" + r.listing())
	return slices.DeleteFunc(locks, func(l control.Lock) bool { return (l.Fields.Get("path") == dir) != r.isDir })
}

// explainDenial gives the advice for a command that lists locks to an error EACCES, whose usual
// advice is about the modes of a request. It returns any other error as it is.
func explainDenial(err error) error {
	if e := (*exit.Error)(nil); errors.As(err, &e) && e.What == "" && errors.Is(err, unix.EACCES) {
		e.Do = "to see locks, you need search permission on all directories above them, and for a directory also read and search permission on the directory itself"
	}
	return err
}
