package client

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lockfile"
)

// Every error of this package is an *fs.PathError and matches one of these, the error of the
// context, or an errno.
var (
	// ErrBusy says that a request which may not wait would have to wait.
	ErrBusy = errors.New("held by another process")
	// ErrDeadlock says that the wait would never end. Release a lock and try again.
	ErrDeadlock = errors.New("waiting would deadlock")
	ErrLost     = errors.New("the lock was lost") // see HeldLock.Lost
	// ErrUnlocked says that a method was called after Unlock.
	ErrUnlocked = errors.New("the lock was released")
	// ErrDisconnected says that this host has no contact with its cluster, or that its daemon has
	// ended.
	ErrDisconnected = errors.New("this host has no contact with its cluster")
	// ErrNotMounted says that the path is not in a lockfs mount.
	ErrNotMounted = lockfile.ErrNotMounted
	// ErrSlotsNotSet says that the directory has no number of slots yet. Only its owner and root
	// can set that number.
	ErrSlotsNotSet = errors.New("the number of slots is not set")
	// ErrView says that the mount has the view dlmfs, which this package does not support.
	ErrView         = lockfile.ErrView
	ErrNoOrphanLock = errors.New("there is no orphan lock")               // for ioc.Adopt
	ErrChanged      = errors.New("the value changed after it was read")   // see Update
	ErrFormatLevel  = errors.New("the cluster's format level is too low") // see lockfs upgrade
	errRequest      = errors.New("the flags do not apply to the requested mode")
)

// These tables say what an errno means: requestErrors for a request, connectionErrors for a call
// that prepares one, heldErrors for a lock that is held, and updateErrors for Update.
var (
	requestErrors = map[unix.Errno]error{
		unix.EAGAIN: ErrBusy, unix.EDEADLK: ErrDeadlock, unix.EIO: ErrDisconnected, unix.ENOTCONN: ErrDisconnected,
		unix.ECONNABORTED: ErrDisconnected, unix.ENOTTY: ErrNotMounted, unix.EINVAL: errRequest, unix.EOPNOTSUPP: ErrFormatLevel,
	}
	connectionErrors = map[unix.Errno]error{unix.EIO: ErrDisconnected, unix.ENOTCONN: ErrDisconnected, unix.ECONNABORTED: ErrDisconnected}
	heldErrors       = map[unix.Errno]error{
		unix.EAGAIN: ErrBusy, unix.EDEADLK: ErrDeadlock, unix.EIO: ErrLost, unix.ENOTCONN: ErrLost, unix.ECONNABORTED: ErrLost,
		unix.EOPNOTSUPP: ErrFormatLevel,
	}
	updateErrors = map[unix.Errno]error{
		unix.ESTALE: ErrChanged, unix.EIO: ErrLost, unix.ENOTCONN: ErrLost, unix.ECONNABORTED: ErrLost,
		// an older daemon does not know the request
		unix.EOPNOTSUPP: ErrFormatLevel, unix.ENOTTY: ErrFormatLevel,
	}
)

// pathError returns the error of an operation. If meanings has an entry for the errno, the result
// matches both that entry and the errno.
func pathError(op, path string, err error, meanings map[unix.Errno]error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		if errno, _ := e.Err.(unix.Errno); meanings[errno] != ErrDisconnected {
			return err
		}
		op, path, err = e.Op, e.Path, e.Err
	}
	var errno unix.Errno
	if errors.As(err, &errno) && meanings[errno] != nil {
		err = fmt.Errorf("%w (%w)", meanings[errno], errno)
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
