package run

import (
	"errors"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// Waits in the kernel that survive signals. A signal that interrupts a wait costs the request its
// place in the queue, and the Go runtime sends signals to its own threads.

// WithSoleReleaser runs f, a lock request through fd, with signals blocked. It also tells the daemon
// that no other thread of this process releases a lock meanwhile.
func WithSoleReleaser[T any](fd int, f func() (T, error)) (T, error) {
	return WithSignalsBlocked(func() (T, error) {
		defer declareSoleReleaser(fd)()
		return f()
	})
}

// declareSoleReleaser tells the daemon that no other thread of this process releases a lock while the
// calling thread waits, until end is called. The daemon then breaks a deadlock at once. Otherwise
// it waits for --deadlock-wait, because the idle threads of the Go runtime might resolve it. The
// caller must have locked the goroutine to its thread.
func declareSoleReleaser(fd int) (end func()) {
	if ioc.ActAlone(fd, true) != nil {
		return func() {} // the daemon does not see this process; breaking a deadlock takes longer
	}
	return func() { _ = ioc.ActAlone(fd, false) }
}

// WithSignalsBlocked runs f on a thread with all signals blocked, so that only a fatal signal
// interrupts its wait in the kernel. Other threads handle the signals. The thread is kept
// afterwards, because listings show it as the holder of the lock.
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
		// cannot fail: it is what was set before
		_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	}()
	<-done
	return v, err
}
