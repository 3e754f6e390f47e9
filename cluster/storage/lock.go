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

// LockedDirectory is a data directory that has been locked against other daemons and verified, but
// not yet modified.
type LockedDirectory struct {
	Path     string    // without symbolic links
	Contents *Contents // empty if the directory is new or is being reset

	lock       *dirLock
	wasCreated bool // Lock created the directory
	isNew      bool
}

// LockOptions configures Lock.
type LockOptions struct {
	Reset bool // skip verification, because the caller will call MoveAside

	// HandedOverState is the old daemon's state during a reload, and nil otherwise. If it is set,
	// Lock waits for the old daemon to release the directory, and does not verify the snapshot and
	// log that the old daemon was using.
	HandedOverState *state.View
}

// Lock locks a data directory against other daemons and verifies its contents, creating the
// directory if necessary. On failure, it leaves the directory unchanged, and the error explains
// what is wrong and how to fix it.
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
	// Check before locking too, to avoid creating a lock file in some other program's directory.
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
		var note *reloadNote
		if o.HandedOverState != nil {
			note = d.lock.readReloadNote()
		}
		d.Contents, err = verify(d.Path, o.HandedOverState, note)
		if err != nil {
			return nil, err
		}
	}
	return d, nil
}

// IsUnused reports whether a data directory is missing or uninitialized. It modifies nothing.
func IsUnused(dir string) bool {
	isNew, err := isNew(dir)
	return isNew || errors.Is(err, os.ErrNotExist)
}

// IsNew reports whether the directory still has to be initialized with Create.
func (d *LockedDirectory) IsNew() bool { return d.isNew }

// Release unlocks a directory that is not going to be used after all, and removes anything that
// Lock created.
func (d *LockedDirectory) Release() {
	if d.lock != nil {
		_ = d.lock.drop()
	}
	if d.wasCreated {
		_ = os.Remove(d.Path) // fails, as intended, if the directory is not empty
	}
}

// MoveAside moves the directory's contents into a new subdirectory, old-TIME, and returns its path,
// or "" if there was nothing to move. Afterwards, the directory counts as new.
func (d *LockedDirectory) MoveAside() (to string, err error) {
	to, err = moveAside(d.Path)
	d.isNew = d.isNew || err == nil
	return to, err
}

// Create initializes a new data directory for a host with the given identity. It leaves the lock
// file to Open, so that a crash cannot remove a join mark before the identity is stored.
func (d *LockedDirectory) Create(id Identity) error {
	if err := makeDirs(d.Path); err != nil {
		return err
	}
	if err := createStore(d.Path, id, nil); err != nil {
		return fmt.Errorf("make %s: %w", storeName, err)
	}
	d.Contents.Identity, d.isNew = id, false
	return nil
}

// dirLock is the flock on a data directory's lock file, which the daemon holds for as long as it
// runs.
type dirLock struct {
	h          *os.File
	wasCreated bool // lockDir created the file
}

// lockDir locks a data directory. If the directory is already locked, lockDir returns ErrInUse, or
// blocks if the wait argument is true. It creates the lock file if necessary, but writes nothing to
// it.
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

// CheckUnused returns ErrInUse if another daemon is using a data directory. It modifies nothing.
func CheckUnused(dir string) error {
	h, err := os.Open(filepath.Join(dir, lockName))
	if err != nil {
		return nil // leave it to Lock to report the problem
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

// describeHolder describes the process whose PID is stored in a lock file, for use in an error
// message. The result looks like " (pid 42: lockfs mount)", or is empty if the file has no PID.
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

// writePID writes this process's PID to the lock file, so that another daemon can report who holds
// the lock. The PID is only informational, so a write error from a full disk is ignored.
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

// drop releases the lock, and removes the lock file if lockDir created it.
func (l *dirLock) drop() error {
	if l.wasCreated {
		_ = os.Remove(l.h.Name())
	}
	return l.Close()
}
