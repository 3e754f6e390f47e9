// Package lockfile finds and opens the file to lock for a path, without locking it. It needs only
// the mount. `lockfs run` and package client use it.
//
// The Go API of this package has no compatibility promise.
package lockfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// dirLock is the name of a directory's own lock file.
const dirLock = ".lock"

// Abs is like filepath.Abs, but resolves ".." as the kernel does. If ".." follows a symbolic link,
// it means the parent of the link's target. This also holds for links in the working directory's
// path.
func Abs(path string) (string, error) {
	last := strings.LastIndex("/"+path+"/", "/../")
	if last < 0 {
		return filepath.Abs(path)
	}
	dir, rest := path[:last+2], path[last+2:]
	if !filepath.IsAbs(dir) {
		cwd, err := os.Getwd()
		if err != nil {
			return "", err
		}
		dir = cwd + "/" + dir
	}
	dir, err := filepath.EvalSymlinks(dir)
	return filepath.Join(dir, rest), err
}

// Of returns the absolute path of the lock file for a file or directory. A file is its own lock
// file. For a directory, the result is the directory's .lock file, which in the posix view is found
// below .lockfs/tree.
func Of(path string) (string, error) {
	abs, err := Abs(path)
	if err != nil {
		return "", err
	}
	if info, err := os.Stat(abs); err != nil || !info.IsDir() {
		return abs, nil
	}
	file := filepath.Join(abs, dirLock)
	if isDirectoryLock(file) {
		return file, nil
	}
	tree, err := Locate(abs)
	return tree.ControlPath("tree", tree.Path, dirLock), err
}

// isDirectoryLock reports whether a file named .lock represents its directory's lock. In the posix
// view, it is an ordinary file.
func isDirectoryLock(file string) bool {
	fd, err := OpenExisting(file, unix.O_NONBLOCK)
	if err != nil {
		return errors.Is(err, unix.EACCES) || errors.Is(err, ErrView)
	}
	defer unix.Close(fd)
	info, err := ioc.InfoOf(fd)
	return err == nil && info.View != ioc.ViewPosix
}

// Open opens a lock file without locking it, creating it if necessary. It never creates anything
// outside a lockfs mount. flags are additional open(2) flags. The error is an *fs.PathError whose
// Op is "create" or "open".
func Open(path string, flags int) (int, error) {
	return openOrCreate(path, flags, func() (int, error) { return create(path, flags) })
}

func openOrCreate(path string, flags int, createFile func() (int, error)) (int, error) {
	fd, err := OpenExisting(path, flags)
	if !errors.Is(err, unix.ENOENT) {
		return fd, err
	}

	if err := CheckCreation(path); err != nil {
		return -1, err
	}
	fd, err = createFile()
	// We are not allowed to create the file, but another process may have just created it.
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EROFS) {
		if fd, existing := OpenExisting(path, flags); existing == nil {
			return fd, nil
		}
	}
	if err != nil {
		return -1, &fs.PathError{Op: "create", Path: path, Err: err}
	}
	return fd, nil
}

// create creates and opens a lock file.
//
// If root or a team member created a key's file in the usual way, the application would get
// EACCES instead of waiting for the lock. The alias option create gives the file the directory's
// owner and permissions. Its NL lock keeps an ephemeral file alive until the second open has pinned
// it.
func create(path string, flags int) (int, error) {
	flags |= unix.O_CREAT
	if !sharesNewFiles(filepath.Dir(path)) {
		return open(path, flags)
	}
	alias, err := open(path+"@nl,create", unix.O_NONBLOCK)
	if errors.Is(err, unix.EIO) {
		return -1, err
	}
	if err != nil { // for example, the mount view has no aliases
		return open(path, flags)
	}

	fd, err := open(path, flags)
	unix.Close(alias)
	// A daemon in another PID namespace pins nothing, so the close has deleted the file.
	if err == nil && isMissing(path) {
		unix.Close(fd)
		return open(path, flags)
	}
	return fd, err
}

func isMissing(path string) bool { return errors.Is(unix.Stat(path, new(unix.Stat_t)), unix.ENOENT) }

// sharesNewFiles reports whether a new lock file should get its directory's permissions. That
// applies only to keys. Elsewhere, other users must not gain control of the caller's lock.
func sharesNewFiles(dir string) bool {
	var st unix.Stat_t
	if unix.Stat(dir, &st) != nil || st.Mode&unix.S_ISVTX != 0 {
		return false
	}
	isRootVisiting := os.Geteuid() == 0 && st.Uid != 0
	// The owner's own files in a directory that nobody else can write need no sharing.
	hasOtherWriters := isRootVisiting || st.Mode&0o022 != 0
	return hasOtherWriters && IsKeyDirectory(dir)
}

// CheckCreation returns an error if path must not be created, because it is outside a lockfs mount
// or the host's lease has expired. Without a lease, the creation would hold the kernel's directory
// lock until it timed out. Other processes would queue for that lock, and neither a timeout nor a
// signal could interrupt them.
func CheckCreation(path string) error {
	// Ignore other errors, such as those for a directory that the caller cannot read.
	if err := CheckMounted(parentOf(path)); errors.Is(err, ErrNotMounted) || errors.Is(err, unix.EIO) {
		return &fs.PathError{Op: "create", Path: path, Err: err}
	}
	return nil
}

// OpenExisting is like Open, but does not create the file.
func OpenExisting(path string, flags int) (int, error) {
	fd, err := open(path, flags)
	if errors.Is(err, unix.ETXTBSY) {
		err = ErrView // only the dlmfs view takes a lock on a read-only open
	}
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// open calls open(2), retrying if a signal interrupts it or the file is removed between the lookup
// and the open. It avoids package os, which registers files with the Go runtime's poller. A hung
// daemon would block that poller, and with it the whole program.
func open(path string, flags int) (int, error) {
	for {
		fd, err := unix.Open(path, flags|unix.O_RDONLY|unix.O_NOCTTY|unix.O_CLOEXEC, 0o666)
		if !errors.Is(err, unix.EINTR) && !errors.Is(err, unix.ESTALE) {
			return fd, err
		}
	}
}

// maxSymlinks is the number of symbolic links that the kernel follows in one path.
const maxSymlinks = 40

// FinalTarget follows path for as long as it is a symbolic link, even a dangling one. It does not
// clean the result, because ".." may follow a link.
func FinalTarget(path string) string {
	for range maxSymlinks {
		target, err := os.Readlink(path)
		if err != nil {
			break
		}
		if dir, _ := filepath.Split(path); !filepath.IsAbs(target) {
			target = dir + target
		}
		path = target
	}
	return path
}

// parentOf returns the directory in which open(2) would create path.
func parentOf(path string) string {
	dir, _ := filepath.Split(strings.TrimRight(FinalTarget(path), "/"))
	return dir + "."
}
