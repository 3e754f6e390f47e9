package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/state"
)

// LockedDirectory is a data directory that no other daemon can use. Everything in it was verified,
// and nothing was changed.
type LockedDirectory struct {
	Path     string    // without symbolic links
	Contents *Contents // empty for a new directory, and for one to be reset

	lock       *dirLock
	wasCreated bool // Lock made the directory
	isNew      bool
}

// LockOptions are the options of Lock.
type LockOptions struct {
	Reset bool // accept any contents, for MoveAside

	// Continued, if not nil, is the state of a daemon that uses the directory and is about to end.
	// Lock then waits for it, and does not read again what that daemon had in use until this
	// moment.
	HandedOverState *state.View
}

// Lock locks a data directory against other daemons and verifies everything in it. It makes the
// directory if it is missing. An error says what is wrong with the directory and what to do; then
// nothing was changed.
func Lock(path string, o LockOptions) (_ *LockedDirectory, err error) {
	if path == "" {
		return nil, errors.New("no directory was specified; use --data-dir DIR")
	}
	d := &LockedDirectory{Path: path, Contents: &Contents{}}
	if real, err := filepath.EvalSymlinks(path); err == nil {
		d.Path = real
	}
	if _, err := os.Stat(d.Path); errors.Is(err, os.ErrNotExist) {
		if err := os.MkdirAll(d.Path, 0o700); err != nil {
			return nil, fmt.Errorf("%w; create it, or choose another one with --data-dir", err)
		}
		d.wasCreated = true
	}
	defer func() {
		if err != nil {
			d.Release()
		}
	}()
	if err := checkPermissions(d.Path); err != nil {
		return nil, err
	}
	// before this makes a lock file in another program's directory
	if _, err := isNew(d.Path); err != nil {
		return nil, err
	}
	d.lock, err = lockDir(d.Path, o.HandedOverState != nil)
	if err != nil {
		return nil, err
	}
	d.isNew, err = isNew(d.Path)
	if err != nil {
		return nil, err
	}
	if !d.isNew && !o.Reset {
		d.Contents, err = verify(d.Path, o.HandedOverState)
		if err != nil {
			return nil, err
		}
	}
	return d, nil
}

// IsUnused reports whether a daemon would fill a data directory anew. It changes nothing there.
func IsUnused(dir string) bool {
	isNew, err := isNew(dir)
	return isNew || errors.Is(err, os.ErrNotExist)
}

// IsNew reports whether the directory has yet to be filled by Create.
func (d *LockedDirectory) IsNew() bool { return d.isNew }

// Release ends the lock of a directory that is not used after all. It removes what Lock made.
func (d *LockedDirectory) Release() {
	if d.lock != nil {
		_ = d.lock.drop()
	}
	if d.wasCreated {
		_ = os.Remove(d.Path) // it fails if the directory was used
	}
}

// MoveAside moves the former contents to a directory old-TIME in this one and returns its path, or
// "" if there were none. The directory is new then.
func (d *LockedDirectory) MoveAside() (to string, err error) {
	to, err = moveAside(d.Path)
	d.isNew = d.isNew || err == nil
	return to, err
}

// Create fills a new directory for a host with this identity.
func (d *LockedDirectory) Create(id Identity) error {
	if err := errors.Join(d.lock.writePID(), makeDirs(d.Path)); err != nil {
		return err
	}
	if err := createStore(d.Path, id, nil); err != nil {
		return fmt.Errorf("make %s: %w", storeName, err)
	}
	d.Contents.Identity, d.isNew = id, false
	return nil
}

// dirLock is the flock on the lock file of a data directory. The daemon holds it as long as it
// runs.
type dirLock struct {
	h          *os.File
	wasCreated bool // lockDir made the file
}

// lockDir takes the lock of a data directory, and waits for it if wait is set. It makes the lock
// file if it is missing, and writes nothing into it.
func lockDir(dir string, wait bool) (*dirLock, error) {
	path := filepath.Join(dir, lockName)
	_, missing := os.Lstat(path)
	h, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open its lock file: %w", err)
	}
	how := unix.LOCK_EX
	if !wait {
		how |= unix.LOCK_NB
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(h.Fd()), how)
	}
	if err == nil {
		return &dirLock{h, errors.Is(missing, os.ErrNotExist)}, nil
	}
	defer h.Close()
	if !errors.Is(err, unix.EWOULDBLOCK) {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return nil, inUseError(h)
}

// CheckUnused returns an ErrInUse if another daemon uses a data directory. It changes nothing
// there.
func CheckUnused(dir string) error {
	h, err := os.Open(filepath.Join(dir, lockName))
	if err != nil {
		return nil // then Lock says what is wrong
	}
	defer h.Close()
	if err := unix.Flock(int(h.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return inUseError(h)
	}
	return nil
}

func inUseError(lock *os.File) error {
	return &kindError{ErrInUse, fmt.Sprintf("another lockfs daemon is using it%s; use its mount, or stop it first, "+
		"or give this one a directory of its own with --data-dir (and --bind)", describeHolder(lock))}
}

// describeHolder returns the PID in a lock file and that process's command line, in parentheses; ""
// if there is no PID.
func describeHolder(h *os.File) string {
	b := make([]byte, 32)
	n, _ := h.ReadAt(b, 0)
	pid, err := strconv.Atoi(strings.TrimSpace(string(b[:n])))
	if err != nil {
		return ""
	}
	cmd, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if line := strings.TrimSpace(strings.ReplaceAll(string(cmd), "\x00", " ")); line != "" {
		return fmt.Sprintf(" (pid %d: %s)", pid, line)
	}
	return fmt.Sprintf(" (pid %d)", pid)
}

// writePID writes this process's PID into the lock file, for the messages of other daemons. A full
// disk is no error.
func (l *dirLock) writePID() error {
	if err := l.h.Truncate(0); err != nil {
		return err
	}
	_, err := l.h.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	if isFull(err) {
		return nil
	}
	return err
}

func (l *dirLock) Close() error { return l.h.Close() }

// drop releases the lock and removes the lock file if lockDir made it.
func (l *dirLock) drop() error {
	if l.wasCreated {
		_ = os.Remove(l.h.Name())
	}
	return l.Close()
}
