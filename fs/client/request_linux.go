package client

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A grant is the result of a successful lock request.
type grant struct {
	mode  Mode
	token uint64
	valid bool // false if the value was left behind by a killed writer
}

func grantOf(r ioc.Request) grant { return grant{Mode(r.Mode), r.Token, r.Valid} }

// requestLock opens a lock file and waits for its lock, until ctx is done. If the file is removed
// or replaced in the meantime, it starts over, because a lock on the old file would exclude nobody.
func requestLock(ctx context.Context, file string, r ioc.Request) (int, grant, error) {
	if r.Flags&ioc.Adopt != 0 {
		return adoptLock(file, r)
	}
	untilAnswer, endRequest := context.WithCancel(context.Background())
	defer endRequest()
	for {
		fd, err := awaitQuorum(ctx, r.Flags, func() (int, error) {
			return openUnlessCanceled(ctx, func() (int, error) { return lockfile.OpenKey(untilAnswer, file, unix.O_NONBLOCK) })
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

// release closes a descriptor, after releasing its lock or withdrawing its request. Closing alone
// is not enough, because another goroutine may be starting a child process. The child has a copy of
// the descriptor until it calls exec.
func release(fd int) {
	_ = releaseLock(fd) // if this fails, the close releases the lock
	unix.Close(fd)
}

func releaseLock(fd int) error {
	_, err := retryInterrupted(func() (any, error) { return nil, ioc.Release(fd) })
	return err
}

// isStillAtPath reports whether a path still refers to the file that is open as fd. It may not,
// because a mount with the `posix` view lets programs remove and replace a locked file.
func isStillAtPath(fd int, file string) bool {
	var open, named unix.Stat_t
	if unix.Fstat(fd, &open) != nil || unix.Stat(file, &named) != nil {
		return false
	}
	return open.Ino == named.Ino && open.Dev == named.Dev
}

// lockDescriptor requests a lock on an open file and waits for it. With ioc.NoQueue it does not
// wait for the holder, but the daemon may still need up to a second to ask another host.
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

// awaitResult waits until an asynchronous request is granted or refused, or ctx is done.
func awaitResult(ctx context.Context, fd int, flags ioc.Flags) (grant, error) {
	answered := make(chan uint32, 2) // room for a second event if ctx is done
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
			// It is too late to withdraw the request, so wait for its result. Closing the
			// descriptor now would leave an orphan lock.
			ended = nil
		case events := <-answered:
			if g, err := readResult(fd, events); !errors.Is(err, errWaiting) {
				return g, err
			}
		}
	}
}

// sendRequest sends a lock request to the daemon. With ioc.Async it returns immediately, and the
// result's Mode is 0 if the request is still waiting.
func sendRequest(fd int, r ioc.Request) (ioc.Request, error) {
	granted, err := retryInterrupted(func() (ioc.Request, error) { return ioc.Lock(fd, r) })
	if errors.Is(err, unix.EINVAL) {
		if info, infoErr := ioc.InfoOf(fd); infoErr == nil && info.View == ioc.ViewDlmfs {
			err = ErrView
		}
	}
	return granted, err
}

// pollResult is the set of epoll events that can signal a grant. Most grants raise EPOLLIN, because
// the value becomes readable. An NL lock gives no access to the value, so its grant raises only
// EPOLLPRI, for the Granted notice.
const pollResult = unix.EPOLLIN | unix.EPOLLPRI

// errWaiting means that a request has been neither granted nor refused yet.
var errWaiting = errors.New("the request is still waiting")

// readResult returns the result of an asynchronous request, given the epoll events of its
// descriptor. It returns errWaiting if there is no result yet.
func readResult(fd int, events uint32) (grant, error) {
	if events&pollFailed != 0 {
		// A read fails with the error that the request failed with.
		_, err := retryInterrupted(func() (int, error) { return unix.Read(fd, make([]byte, 1)) })
		if err == nil {
			err = unix.ENOLCK
		}
		return grant{}, err
	}

	// Discard the notices up to and including Granted, such as one about a deadlock. Later notices
	// concern the held lock, so they stay queued.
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

// retryInterrupted retries f for as long as it fails with EINTR. That can happen in any Go program,
// because the runtime signals its own threads.
func retryInterrupted[T any](f func() (T, error)) (T, error) {
	for {
		if v, err := f(); !errors.Is(err, unix.EINTR) {
			return v, err
		}
	}
}
