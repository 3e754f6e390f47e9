package client

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// persistenceFlags are the flags whose effect outlasts the process.
const persistenceFlags = ioc.Persistent | ioc.Adopt

// Leave gives up a persistent lock without releasing it, as the end of the process would: it stays
// as an orphan lock. For other locks Leave is Unlock. A later Unlock does nothing, so a deferred
// Unlock is harmless.
func (l *HeldLock) Leave() {
	if !l.isPersistent.Swap(false) {
		l.Unlock()
		return
	}
	l.close()
}

// endPersistence makes a persistent lock an ordinary one, which ends when its descriptor is closed.
func endPersistence(fd int) error {
	_, err := retryInterrupted(func() (any, error) { return nil, ioc.EndPersistence(fd) })
	return err
}

// adoptLock opens a lock file, which it does not create, and takes over an orphan lock of it.
func adoptLock(file string, r ioc.Request) (int, grant, error) {
	fd, err := lockfile.OpenExisting(file, unix.O_NONBLOCK)
	if err == nil {
		if r, err = sendRequest(fd, r); err == nil {
			return fd, grantOf(r), nil
		}
		unix.Close(fd)
	}
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) {
		err = errNoOrphanLock(file)
	}
	return -1, grant{}, err
}

func errNoOrphanLock(path string) error {
	return &fs.PathError{Op: "adopt", Path: path, Err: fmt.Errorf("%w (%w)", ErrNoOrphanLock, unix.ENOENT)}
}

// withdrawRequest withdraws a request that waits. It returns false if the answer has come or is on
// its way.
func withdrawRequest(fd int) bool {
	_, err := retryInterrupted(func() (ioc.Token, error) { return ioc.Cancel(fd) })
	return !errors.Is(err, unix.EINVAL)
}
