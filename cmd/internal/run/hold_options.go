package run

// This file has the code shared by `lockfs hold` and `lockfs run --max-outage`, which both set hold
// options on a lock.

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// findHoldAround looks for a hold or an orphaned keyed lock on the given lock file or on a
// directory above it.
//
// If the lock file belongs to a directory, the hold may also be below that directory. Searching
// there can be expensive, so it is done only if the blockers list shows that a hold is blocking the
// user's request.
func findHoldAround(file string, blockers []string) (control.Mount, control.Lock, bool) {
	m, rel, err := control.Locate("run", file)
	if err != nil {
		return m, control.Lock{}, false
	}

	// Errors are ignored, because the result is only used for advice.
	locks, _ := m.HeldAt(rel)
	if slices.ContainsFunc(blockers, func(b string) bool { return strings.HasSuffix(b, "/"+holdJob) }) && control.IsLockFile(file) {
		locks, _ = m.Held(strings.TrimPrefix(filepath.Dir("/"+rel), "/"))
	}
	for dir := "/" + rel; dir != "/"; {
		dir = filepath.Dir(dir)
		above, _ := m.HeldAt(filepath.Join(dir, state.LockName)[1:])
		locks = append(locks, above...)
	}

	for _, l := range locks {
		if l.DescribeHold(time.Now()) != "" {
			return m, l, true
		}
	}
	return m, control.Lock{}, false
}

// describeHold returns a sentence that describes a hold or an orphaned keyed lock to the user.
func describeHold(l control.Lock) string {
	return output.Printable(l.Path) + " " + l.DescribeHold(time.Now())
}

// openWithoutLock opens an existing lock file without locking it. It fails in the dlmfs view, where
// every open takes a lock.
func openWithoutLock(file string) (int, error) {
	fd, err := lockfile.OpenExisting(file, unix.O_NONBLOCK)
	if err != nil {
		return -1, err
	}
	if info, err := ioc.InfoOf(fd); err == nil && info.View == ioc.ViewDlmfs {
		unix.Close(fd)
		return -1, lockfile.ErrView
	}
	return fd, nil
}

// holdError converts the error from an operation on hold options into a message for the user.
func holdError(path string, err error) error {
	e := exit.Of("run", path, err)
	switch {
	case errors.Is(err, unix.EIO):
		e.What = describeNoContact(path) // if empty, the default message is used
	case errors.Is(err, lockfile.ErrView):
		e.What = lockfile.ErrView.Error()
		e.Do = "use a mount with the lock or posix view"
		e.Code = exit.Refused
	case errors.Is(err, unix.EACCES):
		e.What = "no permission"
		e.Do = "a lock that outlasts its process needs read and write permission, in every mode"
		e.Code = exit.Refused
	case errors.Is(err, unix.EPERM):
		e.What = "the lock is fenced, so its holder must not outlast an outage"
		e.Do = "omit --max-outage"
		e.Code = exit.Refused
	}
	return e
}
