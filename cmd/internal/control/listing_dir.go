package control

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unique"

	"golang.org/x/sys/unix"

	lockfs "github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/state"
)

// An openListing is an open directory under .lockfs/held or .lockfs/waiting. Its entries are opened
// relative to its descriptor. The kernel caches no names there, so resolving a full path would cost
// two requests to the daemon for every component.
type openListing struct {
	file      *os.File
	path      string // the corresponding tree path, starting with "/"
	isDirLock bool   // this is a directory's `.lock`, which lists the locks on the directory itself
}

// listingDir returns the directory under .lockfs that lists the locks on a tree path. The list
// argument is "held" or "waiting". A path that ends in `.lock` refers to the locks on its parent
// directory.
func (m Mount) listingDir(list, path string) string {
	names := strings.Split(filepath.Join("/", path), "/")
	for i, name := range names[:len(names)-1] {
		if name == state.LockName {
			names[i] += "/" + lockfs.HiddenDirName
		}
	}
	return m.ControlPath(list, strings.Join(names, "/"))
}

func (m Mount) openListing(list, path string) (openListing, error) {
	file, err := openLongPath(m.listingDir(list, path), unix.O_RDONLY|unix.O_DIRECTORY)
	return openListing{file: file, path: filepath.Join("/", path), isDirLock: filepath.Base(path) == state.LockName}, err
}

func (d openListing) open(name string, flags int) (*os.File, error) {
	path := d.file.Name() + "/" + name
	fd, err := openAt(int(d.file.Fd()), name, flags)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// appendLocks appends the locks listed in the directory to the given slice. If below is true, it
// includes subdirectories.
func (d openListing) appendLocks(locks []Lock, below bool) ([]Lock, error) {
	entries, err := d.file.ReadDir(-1)
	if err != nil {
		return locks, err
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })

	var known map[string][]Lock
	if below || slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() }) {
		known = d.readMany()
	}

	for _, e := range entries {
		if ofName, ok := known[e.Name()]; ok {
			slices.SortFunc(ofName, func(a, b Lock) int { return strings.Compare(a.name, b.name) })
			locks = append(locks, ofName...)
		} else if !e.IsDir() {
			if l, ok := d.readEntry(e.Name()); ok {
				locks = append(locks, l)
			}
		} else if below {
			locks, err = d.appendLocksBelow(locks, e.Name())
			isGone := errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESTALE)
			// Skip subdirectories that have disappeared, or that the caller may not see.
			if err != nil && !isGone && !errors.Is(err, fs.ErrPermission) {
				return locks, err
			}
		}
	}
	return locks, nil
}

// readMany fetches the directory's locks in bulk with ioc.ReadEntries. The result maps each name in
// the directory to the locks at or below that name. The daemon may omit some names. If a call
// fails, readMany returns the locks that it has read so far.
func (d openListing) readMany() map[string][]Lock {
	known := make(map[string][]Lock)
	for next := uint32(0); ; {
		part, err := ioc.ReadEntries(int(d.file.Fd()), next)
		if err != nil {
			return known
		}
		for fields := ParseLines(part.Text); len(fields) > 0; {
			end := 1 + slices.IndexFunc(fields[1:], func(f Field) bool { return f.Key == "entry" })
			if end == 0 {
				end = len(fields)
			}
			entry := strings.Clone(fields[0].Value)
			if l, ok := d.newLock(entry, fields[1:end]); ok {
				name, _, _ := strings.Cut(entry, "/")
				known[name] = append(known[name], l)
			}
			fields = fields[end:]
		}
		if next = part.Next; next == 0 {
			return known
		}
	}
}

// appendLocksBelow appends the locks in the named subdirectory, recursively.
func (d openListing) appendLocksBelow(locks []Lock, name string) ([]Lock, error) {
	file, err := d.open(name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return locks, err
	}
	defer file.Close()
	sub := openListing{file: file, path: filepath.Join(d.path, name), isDirLock: name == state.LockName}
	if d.isDirLock {
		sub.path = d.path // the name is HiddenDirName
	}
	return sub.appendLocks(locks, true)
}

// readEntry reads one entry. It returns false if the lock has been released in the meantime.
func (d openListing) readEntry(name string) (Lock, bool) {
	file, err := d.open(name, unix.O_RDONLY)
	if err != nil {
		return Lock{}, false
	}
	defer file.Close()
	text, err := io.ReadAll(file)
	if err != nil {
		return Lock{}, false
	}
	return d.newLock(name, ParseLines(string(text)))
}

// newLock builds a Lock from an entry under .lockfs/held or .lockfs/waiting. The entry is given by
// its path relative to d. That is either a bare name, for a lock on d.path itself, or FILE/NAME,
// for a lock on FILE.
func (d openListing) newLock(entry string, fields Fields) (Lock, bool) {
	file, name := filepath.Split(entry)
	l, ok := parseEntry(name)
	if !ok {
		return Lock{}, false
	}
	l.Path = d.path
	l.dir = d.file.Name()
	l.name = entry
	if file != "" {
		l.Path = filepath.Join(d.path, file)
	}

	l.Fields = make(Fields, len(fields))
	// To save memory, avoid retaining the listing's text or duplicating the path, which can be many
	// KiB long.
	for i, f := range fields {
		l.Fields[i] = Field{unique.Make(f.Key).Value(), copyOrShare(l.Path, f.Value)}
	}
	l.UID = l.Fields.Get("uid")
	l.Since = ParseTime(l.Fields.Get("since"))
	return l, true
}

// copyOrShare returns a string that is equal to text but does not keep text's memory alive. If text
// is a prefix of path, the result is a substring of path. Otherwise it is a copy.
func copyOrShare(path, text string) string {
	if strings.HasPrefix(path, text) {
		return path[:len(text)]
	}
	return strings.Clone(text)
}
