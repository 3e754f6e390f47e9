package client

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/keyname"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// These explain ENOLCK. The last one is for a daemon that does not tell.
const (
	errShuttingDown = disconnectedError("the daemon is shutting down; try again once it has restarted")
	errAtLimit      = disconnectedError("a lock limit was reached (see lockfs status), or the file's fence cannot be enforced")
	errNoLocks      = disconnectedError("the daemon is shutting down, or a lock limit was reached")
)

// explainRefusal is like explainErrno, but asks the daemon where the errno does not say enough.
func explainRefusal(err error, path string, meanings map[unix.Errno]error) error {
	switch {
	case errors.Is(err, unix.ENOLCK):
		return fmt.Errorf("%w (%w)", explainNoLocks(path), unix.ENOLCK)
	case errors.Is(err, unix.EACCES):
		return addOwnerAndMode(explainErrno(err, meanings), path)
	default:
		return explainErrno(err, meanings)
	}
}

// explainKeyName describes the error for a file whose directory admits only the names of keys.
func explainKeyName(err error, file string) error {
	dir, name := filepath.Split(file)
	if !errors.Is(err, unix.EINVAL) || !keyname.IsUnescaped(name) || !lockfile.ChecksKeyNames(dir) {
		return err
	}
	return fmt.Errorf("%w: the directory is for keys, and this key's file is %s; see KeyName", fs.ErrInvalid, keyname.Of(name))
}

func explainNoLocks(path string) error {
	isDraining, err := askIfDraining(path)
	if isMissing(err) || errors.Is(err, unix.ENOTDIR) {
		isDraining, err = askIfDraining(filepath.Dir(path))
	}
	hasExited := errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
	switch {
	case isDraining, hasExited:
		return errShuttingDown
	case err == nil:
		return errAtLimit
	default:
		return errNoLocks
	}
}

func askIfDraining(dir string) (bool, error) {
	fd, err := lockfile.OpenExisting(filepath.Join(dir, directoryName), unix.O_NONBLOCK)
	if err != nil {
		return false, err
	}
	defer unix.Close(fd)
	return retryInterrupted(func() (bool, error) { return ioc.IsDraining(fd) })
}

// addOwnerAndMode describes the path, or its closest parent that we can see.
func addOwnerAndMode(err error, path string) error {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		var st unix.Stat_t
		if unix.Stat(path, &st) == nil {
			return fmt.Errorf("%w; %s has mode %04o and owner %d:%d, so give user %d access with chown or chmod",
				err, path, st.Mode&^unix.S_IFMT, st.Uid, st.Gid, unix.Geteuid())
		}
	}
	return err
}
