package client

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A grant is what a granted request returns.
type grant struct {
	mode  Mode
	token uint64
	valid bool // the value was not left behind by a killed writer
}

func grantOf(r ioc.Request) grant { return grant{Mode(r.Mode), r.Token, r.Valid} }

// requestLock opens a lock file and waits for its lock. The context ends the wait. If the file was
// removed or replaced meanwhile, requestLock begins again, because a lock on the old file would
// exclude no other process.
func requestLock(ctx context.Context, file string, r ioc.Request) (int, grant, error) {
	if r.Flags&ioc.Adopt != 0 {
		return adoptLock(file, r)
	}
	for {
		fd, err := awaitQuorum(ctx, r.Flags, func() (int, error) {
			return openUnlessCanceled(ctx, func() (int, error) { return lockfile.Open(file, unix.O_NONBLOCK) })
		})
		if err != nil {
			return -1, grant{}, err
		}
		g, err := lockDescriptor(ctx, fd, r)
		if err == nil && !isStillAtPath(fd, file) {
			err = unix.ESTALE
			if r.Flags&ioc.Persistent != 0 {
				err = cmp.Or(endPersistence(fd), err)
			}
		}
		if err == nil {
			return fd, g, nil
		}
		release(fd)
		if !errors.Is(err, unix.ESTALE) {
			return -1, grant{}, err
		}
	}
}

// release ends the lock or the request of a descriptor, and closes it. A close alone would not do:
// a program that another goroutine starts has a copy of the descriptor until it executes.
func release(fd int) {
	// If this call fails, the close releases the lock.
	_, _ = retryInterrupted(func() (any, error) { return nil, ioc.Release(fd) })
	unix.Close(fd)
}

// isStillAtPath reports whether a file still has its name. In the view posix a locked file can be removed
// and replaced.
func isStillAtPath(fd int, file string) bool {
	var open, named unix.Stat_t
	return unix.Fstat(fd, &open) == nil && unix.Stat(file, &named) == nil && open.Ino == named.Ino && open.Dev == named.Dev
}

// lockDescriptor requests a lock for an open file and waits for it. With ioc.NoQueue it does not
// wait, but the daemon may have to ask another host, for up to a second.
func lockDescriptor(ctx context.Context, fd int, r ioc.Request) (grant, error) {
	if r.Flags&ioc.NoQueue == 0 {
		r.Flags |= ioc.Async
	}
	granted, err := sendRequest(fd, r)
	if err != nil || granted.Mode != 0 {
		return grantOf(granted), err
	}
	return awaitResult(ctx, fd, r.Flags)
}

// awaitResult waits until an asynchronous request is granted or refused, or ctx ends.
func awaitResult(ctx context.Context, fd int, flags ioc.Flags) (grant, error) {
	answered := make(chan uint32, 2) // the watch is armed a second time if ctx ends
	w, err := newWatch(fd, func(events uint32) { answered <- events })
	if err != nil {
		return grant{}, err
	}
	defer w.stop()
	for ended := ctx.Done(); ; {
		if err := w.arm(pollResult); err != nil {
			return grant{}, err
		}
		select {
		case <-ended:
			if flags&ioc.Persistent == 0 || withdrawRequest(fd) {
				return grant{}, ctx.Err()
			}
			// The request could not be withdrawn, so wait for its answer. Closing the descriptor
			// now would leave an orphan lock.
			ended = nil
		case events := <-answered:
			if g, err := readResult(fd, events); !errors.Is(err, errWaiting) {
				return g, err
			}
		}
	}
}

// sendRequest sends the daemon a request for a lock. With ioc.Async it returns at once, and the
// mode in the result is 0 if the request waits.
func sendRequest(fd int, r ioc.Request) (ioc.Request, error) {
	granted, err := retryInterrupted(func() (ioc.Request, error) { return ioc.Lock(fd, r) })
	if errors.Is(err, unix.EINVAL) && r.Task != 0 { // the daemon may be older than version 0.4
		r.Task = 0
		return sendRequest(fd, r)
	}
	if errors.Is(err, unix.EINVAL) {
		if info, infoErr := ioc.InfoOf(fd); infoErr == nil && info.View == ioc.ViewDlmfs {
			err = ErrView
		}
	}
	return granted, err
}

// pollResult are the events of a descriptor whose request was granted: the value can be read, or in
// mode NL there is the notice of the grant.
const pollResult = unix.EPOLLIN | unix.EPOLLPRI

// errWaiting says that a request still waits.
var errWaiting = errors.New("the request waits")

// readResult returns the answer to an asynchronous request after some events of its descriptor.
func readResult(fd int, events uint32) (grant, error) {
	if events&pollFailed != 0 {
		// The read fails, and its error says why the request has failed.
		_, err := retryInterrupted(func() (int, error) { return unix.Read(fd, make([]byte, 1)) })
		if err == nil {
			err = unix.ENOLCK
		}
		return grant{}, err
	}
	// A request that waits may get other notices, for example of a deadlock. They are discarded.
	// The notices after that of the grant belong to the lock, so they stay.
	for {
		n, err := retryInterrupted(func() (ioc.Notice, error) { return ioc.TakeNotice(fd) })
		if err != nil || n.Kind == ioc.Granted {
			break
		}
	}
	info, err := retryInterrupted(func() (ioc.Info, error) { return ioc.InfoOf(fd) })
	if err == nil && info.State != ioc.Held {
		err = errWaiting
	}
	return grant{Mode(info.Mode), info.Token, info.Valid}, err
}

// retryInterrupted calls f again while signals interrupt it. The Go runtime sends some to its own
// threads.
func retryInterrupted[T any](f func() (T, error)) (T, error) {
	for {
		if v, err := f(); !errors.Is(err, unix.EINTR) {
			return v, err
		}
	}
}
