package client

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lockfile"
)

var (
	errNotMounted = lockfile.ErrNotMounted
	errView       = lockfile.ErrView
	errRequest    = errors.New("the flags do not apply to the requested mode")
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
	return &fs.PathError{Op: op, Path: path, Err: explainErrno(err, meanings)}
}

// explainErrno returns an error that matches both an errno and its entry in meanings. Without an
// entry, it returns err.
func explainErrno(err error, meanings map[unix.Errno]error) error {
	if errno, ok := errors.AsType[unix.Errno](err); ok && meanings[errno] != nil {
		return fmt.Errorf("%w (%w)", meanings[errno], errno)
	}
	return err
}
