package fs

import (
	"errors"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// callKind is the kind of system call that has failed, which determines the errno to return. The
// same error may need one errno for a call that takes a lock, and another for a call that removes a
// file.
type callKind uint8

const (
	treeCall callKind = iota // operations on names, attributes and values
	lockCall                 // OPEN, and ioctl(2) lock requests
	// flockCall selects the errnos for flock(2). They must not include EIO, because flock(1)
	// responds to EIO by reopening the file for writing. In the `lock` view, such an open is itself
	// a lock request.
	flockCall
	rangeCall // fcntl(2) byte-range locks
	callKindCount
)

// errnos maps errors from the lower layers to an errno for each callKind. The first row that
// matches according to errors.Is wins. The only other mappings are mountViewRules.busyErrno and
// commitErrno.
var errnos = []struct {
	err   error
	errno [callKindCount]syscall.Errno
}{
	//                          tree             lock               flock              range
	{lockd.ErrBusy, errnoRow(syscall.EBUSY, syscall.EAGAIN, syscall.EAGAIN, syscall.EAGAIN)},
	{lockd.ErrTimeout, errnoRow(syscall.EBUSY, syscall.ETIMEDOUT, syscall.ETIMEDOUT, syscall.ETIMEDOUT)},
	{lockd.ErrInterrupted, errnoRow(syscall.EINTR, syscall.EINTR, syscall.EINTR, syscall.EINTR)},
	{lockd.ErrDeadlock, errnoRow(syscall.EDEADLK, syscall.EDEADLK, syscall.EDEADLK, syscall.EDEADLK)},
	{lockd.ErrLost, errnoRow(syscall.EIO, syscall.EIO, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrNoQuorum, errnoRow(syscall.EIO, syscall.EIO, syscall.EAGAIN, syscall.EAGAIN)},
	{lockd.ErrHostUnreachable, errnoRow(syscall.EHOSTUNREACH, syscall.EHOSTUNREACH, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrNotHeld, errnoRow(syscall.ENOENT, syscall.ENOENT, syscall.ENOENT, syscall.ENOENT)},
	{lockd.ErrFormatLevel, errnoRow(syscall.EOPNOTSUPP, syscall.EOPNOTSUPP, syscall.EOPNOTSUPP, syscall.EOPNOTSUPP)},
	{lockd.ErrNoOrphanLock, errnoRow(syscall.ENOENT, syscall.ENOENT, syscall.ENOENT, syscall.ENOENT)},
	{lockd.ErrNoKey, errnoRow(syscall.ENOKEY, syscall.ENOKEY, syscall.ENOKEY, syscall.ENOKEY)},
	{lockd.ErrStillHeld, errnoRow(syscall.EINPROGRESS, syscall.EINPROGRESS, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrFenced, errnoRow(syscall.EPERM, syscall.EPERM, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrOtherUser, errnoRow(syscall.EACCES, syscall.EACCES, syscall.EACCES, syscall.EACCES)},
	{lockd.ErrNoSpace, errnoRow(syscall.ENOSPC, syscall.ENOSPC, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrDraining, errnoRow(syscall.EIO, syscall.ENOLCK, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrClosed, errnoRow(syscall.EIO, syscall.EIO, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrFlags, errnoRow(syscall.EINVAL, syscall.EINVAL, syscall.EINVAL, syscall.EINVAL)},
	{lockd.ErrNoLocks, errnoRow(syscall.ENOLCK, syscall.ENOLCK, syscall.ENOLCK, syscall.ENOLCK)},
	{lockd.ErrCannotFence, errnoRow(syscall.ENOLCK, syscall.ENOLCK, syscall.ENOLCK, syscall.ENOLCK)},
	{memory.ErrLimit, errnoRow(syscall.ENOMEM, syscall.ENOMEM, syscall.ENOMEM, syscall.ENOMEM)},

	{state.NotFound, errnoRow(syscall.ENOENT, syscall.ESTALE, syscall.ESTALE, syscall.ESTALE)},
	{state.Exists, errnoRow(syscall.EEXIST, syscall.EEXIST, syscall.ENOLCK, syscall.ENOLCK)},
	{state.NotEmpty, errnoRow(syscall.ENOTEMPTY, syscall.EIO, syscall.ENOLCK, syscall.ENOLCK)},
	{state.NotDir, errnoRow(syscall.ENOTDIR, syscall.ENOTDIR, syscall.ENOLCK, syscall.ENOLCK)},
	{state.IsDir, errnoRow(syscall.EISDIR, syscall.EISDIR, syscall.ENOLCK, syscall.ENOLCK)},
	{state.Busy, errnoRow(syscall.EBUSY, syscall.EAGAIN, syscall.EAGAIN, syscall.EAGAIN)},
	{state.Recalling, errnoRow(syscall.EBUSY, syscall.EAGAIN, syscall.EAGAIN, syscall.EAGAIN)},
	{state.NoSpace, errnoRow(syscall.ENOSPC, syscall.ENOSPC, syscall.ENOLCK, syscall.ENOLCK)},
	{state.OverQuota, errnoRow(syscall.EDQUOT, syscall.EDQUOT, syscall.ENOLCK, syscall.ENOLCK)},
	{state.TooBig, errnoRow(syscall.EFBIG, syscall.EFBIG, syscall.ENOLCK, syscall.ENOLCK)},
	{state.Stale, errnoRow(syscall.ESTALE, syscall.ESTALE, syscall.ENOLCK, syscall.ENOLCK)},
	{state.NotHolder, errnoRow(syscall.EIO, syscall.EIO, syscall.ENOLCK, syscall.ENOLCK)},
	{state.NoSession, errnoRow(syscall.EIO, syscall.EIO, syscall.ENOLCK, syscall.ENOLCK)},
	{state.Invalid, errnoRow(syscall.EINVAL, syscall.EINVAL, syscall.EINVAL, syscall.EINVAL)},
	{state.NameTooLong, errnoRow(syscall.ENAMETOOLONG, syscall.ENAMETOOLONG, syscall.ENOLCK, syscall.ENOLCK)},
	{state.TooDeep, errnoRow(syscall.ELOOP, syscall.ELOOP, syscall.ENOLCK, syscall.ENOLCK)},
	{state.NoAttr, errnoRow(syscall.ENODATA, syscall.ENODATA, syscall.ENOLCK, syscall.ENOLCK)},
	{state.Reserved, errnoRow(syscall.EPERM, syscall.EPERM, syscall.ENOLCK, syscall.ENOLCK)},
	{state.NotOwnedByRoot, errnoRow(syscall.EPERM, syscall.EPERM, syscall.ENOLCK, syscall.ENOLCK)},
	{state.Loop, errnoRow(syscall.EINVAL, syscall.EINVAL, syscall.ENOLCK, syscall.ENOLCK)},
	{state.IsSymlink, errnoRow(syscall.ELOOP, syscall.ELOOP, syscall.ENOLCK, syscall.ENOLCK)},
	{state.OtherDirectory, errnoRow(syscall.EXDEV, syscall.EXDEV, syscall.ENOLCK, syscall.ENOLCK)},
	{state.TooManyNames, errnoRow(syscall.EMLINK, syscall.EMLINK, syscall.ENOLCK, syscall.ENOLCK)},
	{state.TooMany, errnoRow(syscall.ENOLCK, syscall.ENOLCK, syscall.ENOLCK, syscall.ENOLCK)},
	{state.Deadlock, errnoRow(syscall.EDEADLK, syscall.EDEADLK, syscall.EDEADLK, syscall.EDEADLK)},
}

func errnoRow(tree, lock, flock, ranges syscall.Errno) [callKindCount]syscall.Errno {
	return [callKindCount]syscall.Errno{tree, lock, flock, ranges}
}

// unknownErrno is the fallback for errors that match no row of the errnos table. Like those rows,
// it is indexed by the kind of system call that failed.
var unknownErrno = errnoRow(syscall.EIO, syscall.EIO, syscall.ENOLCK, syscall.ENOLCK)

// errno maps err to the errno for the given kind of call. It returns 0 for nil, and passes a
// syscall.Errno through unchanged.
func errno(err error, p callKind) syscall.Errno {
	if err == nil {
		return 0
	}
	var e syscall.Errno
	if errors.As(err, &e) {
		return e
	}
	for i := range errnos {
		if errors.Is(err, errnos[i].err) {
			return errnos[i].errno[p]
		}
	}
	return unknownErrno[p]
}

// status is like errno, but returns a fuse.Status.
func status(err error, p callKind) fuse.Status { return fuse.Status(errno(err, p)) }
