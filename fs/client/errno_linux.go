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
	errEphemeral  = errors.New("the directory is ephemeral, so the values would vanish; set its attribute user.lockfs.ephemeral to keys")
)

// These tables map an errno to one of this package's errors. Each kind of operation has its own
// table: requestErrors for a lock request, connectionErrors for the calls that prepare a request,
// heldErrors for calls on a held lock, and updateErrors for Update.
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
		unix.EOPNOTSUPP: ErrFormatLevel, unix.EMEDIUMTYPE: errEphemeral,
	}
)

// pathError wraps err in an *fs.PathError, or returns nil if err is nil. If err is an errno listed
// in meanings, the result also matches the error that it maps to.
//
// If err is already a PathError, it is not wrapped again. The only mapping applied in that case is
// the one to ErrDisconnected.
func pathError(op, path string, err error, meanings map[unix.Errno]error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		if errno, _ := e.Err.(unix.Errno); meanings[errno] != ErrDisconnected {
			return err
		}
		op = e.Op
		path = e.Path
		err = e.Err
	}
	return &fs.PathError{Op: op, Path: path, Err: explainErrno(err, meanings)}
}

// explainErrno looks up the errno of err in the given table, and returns an error that matches both
// the errno and the error found there. If the table has no entry, it returns err.
func explainErrno(err error, meanings map[unix.Errno]error) error {
	if errno, ok := errors.AsType[unix.Errno](err); ok && meanings[errno] != nil {
		return fmt.Errorf("%w (%w)", meanings[errno], errno)
	}
	return err
}

// withoutPath unwraps an *fs.PathError, for a caller that adds the path itself.
func withoutPath(err error) error {
	if e, ok := err.(*fs.PathError); ok {
		return e.Err
	}
	return err
}
