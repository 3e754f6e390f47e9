package client

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	lockfs "github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd/state"
)

// An openListing is an open directory of .lockfs/held or .lockfs/waiting. Its entries are opened from its descriptor: the kernel caches no
// name there, so a whole path would cost two requests to the daemon for each of its names.
type openListing struct {
	file  *os.File
	path  string // in the tree, beginning with "/"
	isOwn bool   // it is the `.lock` of a directory, with the locks of that directory
}

// listingDir returns the directory of a listing for a path of the tree. A last name `.lock` stands for the locks of its directory.
func (m Mount) listingDir(list, path string) string {
	names := strings.Split(filepath.Join("/", path), "/")
	for i, name := range names[:len(names)-1] {
		if name == state.LockName {
			names[i] += "/" + lockfs.HiddenDirName
		}
	}
	return m.Control(list, strings.Join(names, "/"))
}

func (m Mount) openListing(list, path string) (openListing, error) {
	file, err := openLongPath(m.listingDir(list, path), unix.O_RDONLY|unix.O_DIRECTORY)
	return openListing{file: file, path: filepath.Join("/", path), isOwn: filepath.Base(path) == state.LockName}, err
}

func (d openListing) open(name string, flags int) (*os.File, error) {
	path := d.file.Name() + "/" + name
	fd, err := openAt(int(d.file.Fd()), name, flags)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// appendLocks appends the entries of the directory, and with below those of all directories in it.
func (d openListing) appendLocks(locks []Lock, below bool) ([]Lock, error) {
	entries, err := d.file.ReadDir(-1)
	if err != nil {
		return locks, err
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	for _, e := range entries {
		if !e.IsDir() {
			if l, ok := d.readEntry(e.Name()); ok {
				locks = append(locks, l)
			}
		} else if below {
			locks, err = d.appendLocksBelow(locks, e.Name())
			isGone := errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESTALE)
			if err != nil && !isGone && !errors.Is(err, fs.ErrPermission) { // the caller may not see these locks
				return locks, err
			}
		}
	}
	return locks, nil
}

// appendLocksBelow appends the entries at and below one subdirectory.
func (d openListing) appendLocksBelow(locks []Lock, name string) ([]Lock, error) {
	file, err := d.open(name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return locks, err
	}
	defer file.Close()
	sub := openListing{file: file, path: filepath.Join(d.path, name), isOwn: name == state.LockName}
	if d.isOwn {
		sub.path = d.path // the name is HiddenDirName
	}
	return sub.appendLocks(locks, true)
}

// readEntry reads one entry. ok is false if the lock was released meanwhile.
func (d openListing) readEntry(name string) (Lock, bool) {
	l, ok := parseEntry(name)
	if !ok {
		return Lock{}, false
	}
	file, err := d.open(name, unix.O_RDONLY)
	if err != nil {
		return Lock{}, false
	}
	defer file.Close()
	text, err := io.ReadAll(file)
	if err != nil {
		return Lock{}, false
	}
	l.Path, l.dir, l.name = d.path, d.file.Name(), name
	l.Fields = ParseLines(string(text))
	for i, f := range l.Fields { // a lock keeps neither the text nor a copy of its path, which can have many KiB
		l.Fields[i] = Field{strings.Clone(f.Key), d.share(f.Value)}
	}
	l.Owner = l.Fields.Get("uid")
	l.Since = ParseTime(l.Fields.Get("since"))
	return l, true
}

// share returns a text with the memory of the directory's path if that begins with it, else a copy.
func (d openListing) share(text string) string {
	if strings.HasPrefix(d.path, text) {
		return d.path[:len(text)]
	}
	return strings.Clone(text)
}
