package client

import (
	"context"
	"errors"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// callUnlessCanceled runs a call that cannot be interrupted, such as creating a file while the
// cluster has no quorum. If ctx is done first, it returns early and the call continues in the
// background. If the call then succeeds, its result is passed to the discard callback.
func callUnlessCanceled[T any](ctx context.Context, call func() (T, error), discard func(T)) (v T, err error) {
	if ctx.Done() == nil {
		return call()
	}

	type result struct {
		v   T
		err error
	}
	results := make(chan result)
	go func() {
		v, err := call()
		select {
		case results <- result{v, err}:
		case <-ctx.Done():
			if err == nil {
				discard(v)
			}
		}
	}()

	select {
	case r := <-results:
		return r.v, r.err
	case <-ctx.Done():
		return v, ctx.Err()
	}
}

// openUnlessCanceled is like callUnlessCanceled, for a call that returns a file descriptor. If ctx
// is done first, the descriptor is closed when the call returns it.
func openUnlessCanceled(ctx context.Context, open func() (int, error)) (int, error) {
	return callUnlessCanceled(ctx, open, func(fd int) { unix.Close(fd) })
}

// outageRetryInterval is the delay before retrying a call that failed during an outage.
const outageRetryInterval = 200 * time.Millisecond

// awaitQuorum retries a call for as long as it fails with EIO, until ctx is done. It does not retry
// if the flags forbid waiting. A queued lock request survives a loss of quorum without any help,
// but related calls, such as the one that creates the file, fail and need this retry.
func awaitQuorum[T any](ctx context.Context, flags ioc.Flags, call func() (T, error)) (T, error) {
	for {
		v, err := call()
		if !errors.Is(err, unix.EIO) || flags&(ioc.NoQueue|ioc.Adopt) != 0 {
			return v, err
		}
		select {
		case <-time.After(outageRetryInterval):
		case <-ctx.Done():
			return v, ctx.Err()
		}
	}
}

// signalInterval is the time between signals to a thread whose system call must be interrupted. The
// signal has to be repeated, because one that arrives just before the call has no effect.
const signalInterval = 5 * time.Millisecond

// callInterruptibly makes a blocking system call, and interrupts it when ctx is done. It uses
// SIGURG, which programs already ignore because the Go runtime sends it to its own threads. If the
// call succeeds just as ctx is done, its result is returned.
func callInterruptibly[T any](ctx context.Context, call func() (T, error)) (v T, err error) {
	if err := ctx.Err(); err != nil {
		return v, err
	}

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread := unix.Gettid()
	returned := make(chan struct{})
	ended := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(ended)
		tick := time.NewTicker(signalInterval)
		defer tick.Stop()
		for {
			// This cannot fail: the calling goroutine is locked to the thread, so the thread
			// exists.
			_ = unix.Tgkill(os.Getpid(), thread, unix.SIGURG)
			select {
			case <-returned:
				return
			case <-tick.C:
			}
		}
	})

	for {
		v, err = call()
		if !errors.Is(err, unix.EINTR) {
			break
		}
		if ctx.Err() != nil {
			err = ctx.Err()
			break
		}
	}

	// Stop the signals before the thread is unlocked.
	close(returned)
	if !stop() {
		<-ended
	}
	return v, err
}
