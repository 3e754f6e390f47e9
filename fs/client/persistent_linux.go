package client

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// persistenceFlags are the flags whose effect outlives the process.
const persistenceFlags = ioc.Persistent | ioc.Adopt

// Leave detaches this process from a persistent lock without releasing it, so that it becomes an
// orphan lock, just as if the process had exited. For any other lock, Leave is the same as Unlock.
// A later Unlock does nothing, so a deferred Unlock is harmless.
func (l *HeldLock) Leave() {
	if !l.isPersistent.Swap(false) {
		l.Unlock()
		return
	}
	if l.refuseFurtherUse() {
		l.close()
	}
}

// endPersistence turns a persistent lock into an ordinary one, which is released when its
// descriptor is closed.
func endPersistence(fd int) error {
	_, err := retryInterrupted(func() (any, error) { return nil, ioc.EndPersistence(fd) })
	return err
}

// adoptLock opens an existing lock file and adopts an orphan lock on it.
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

// withdrawRequest withdraws a waiting request. It returns false if it is too late, because the
// request has already been granted or refused.
func withdrawRequest(fd int) bool {
	_, err := retryInterrupted(func() (ioc.Token, error) { return ioc.Cancel(fd) })
	return !errors.Is(err, unix.EINVAL)
}
