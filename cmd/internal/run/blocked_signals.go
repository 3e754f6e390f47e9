package run

import (
	"errors"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// This file makes blocking system calls immune to signals. An interrupted lock request loses its
// place in the queue, and the Go runtime routinely signals its own threads.

// WithSoleReleaser calls f, which requests a lock on fd, with signals blocked. It also tells the
// daemon that no other thread of this process will release a lock in the meantime, which speeds up
// deadlock detection.
func WithSoleReleaser[T any](fd int, f func() (T, error)) (T, error) {
	return WithSignalsBlocked(func() (T, error) {
		defer declareSoleReleaser(fd)()
		return f()
	})
}

// declareSoleReleaser tells the daemon that no other thread of this process will release a lock
// while the calling thread waits. The declaration lasts until the returned function is called, and
// lets the daemon break a deadlock immediately. Otherwise the daemon would wait for
// --deadlock-wait, because it has to assume that any of the Go runtime's idle threads might still
// release a lock. The caller must have locked the goroutine to its thread.
func declareSoleReleaser(fd int) (end func()) {
	if ioc.ActAlone(fd, true) != nil {
		return func() {} // the daemon cannot see this process; deadlocks take longer to break
	}
	return func() { _ = ioc.ActAlone(fd, false) }
}

// WithSignalsBlocked runs f on a thread that has all signals blocked. Other threads still handle
// the signals. Stopping the process, as with Ctrl-Z, can still interrupt a system call, so f is
// retried on EINTR.
//
// The thread is kept alive afterwards. If f takes a lock, listings show that thread as the holder.
func WithSignalsBlocked[T any](f func() (T, error)) (v T, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()

		var all, before unix.Sigset_t
		for i := range all.Val {
			all.Val[i] = ^all.Val[i]
		}
		if err = unix.PthreadSigmask(unix.SIG_BLOCK, &all, &before); err != nil {
			return
		}

		for v, err = f(); errors.Is(err, unix.EINTR); { // the process was stopped, as by Ctrl-Z
			v, err = f()
		}
		// Restoring the previous mask cannot fail.
		_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	}()
	<-done
	return v, err
}
