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

// callUnlessCanceled makes a call that cannot be interrupted, such as creating a file while the cluster
// has no majority. If ctx ends first, the call goes on in the background, and discard gets its
// result.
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

// openUnlessCanceled is unlessEnded for a call that returns a descriptor.
func openUnlessCanceled(ctx context.Context, open func() (int, error)) (int, error) {
	return callUnlessCanceled(ctx, open, func(fd int) { unix.Close(fd) })
}

// outageRetryInterval is the time between two attempts at a call that fails during an outage.
const outageRetryInterval = 200 * time.Millisecond

// awaitQuorum repeats a call that fails with EIO until ctx ends, unless the flags forbid waiting.
// The daemon keeps a queued request through a loss of quorum, but the calls around it fail, such as
// creating the file.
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

// signalInterval is the time between two signals to a thread whose system call must be interrupted.
// The signal is repeated, because one that arrives just before the call has no effect.
const signalInterval = 5 * time.Millisecond

// callInterruptibly makes a system call that may wait, and interrupts it when ctx ends. The signal
// is SIGURG, which the Go runtime itself sends to its threads, and which programs therefore ignore.
// If the call succeeds just as ctx ends, its result is returned.
func callInterruptibly[T any](ctx context.Context, call func() (T, error)) (v T, err error) {
	if err := ctx.Err(); err != nil {
		return v, err
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread, returned, ended := unix.Gettid(), make(chan struct{}), make(chan struct{})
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
	close(returned)
	if !stop() {
		<-ended
	}
	return v, err
}
