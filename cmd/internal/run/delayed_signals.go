package run

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
)

// A cancellation lets `lockfs run` give up cleanly while it waits for a lock. It interrupts the
// wait when a timeout expires. If the lock is persistent, it also does so when a termination signal
// arrives.
//
// Such a signal must not simply kill the process, because the lock may just have been granted. A
// new lock would then be left as an orphan, and an adopted lock would be released, although the
// command never ran.
type cancellation struct {
	signals     chan os.Signal
	isCatching  bool
	caught      os.Signal        // the signal that was received, or nil
	timeLimit   <-chan time.Time // if not nil, interrupts a wait that has no timeout of its own
	hasTimedOut bool

	standby supervise.Standby // keeps a service manager from canceling the wait
}

// errCancelled means that a signal stopped `lockfs run` before it started its command.
var errCancelled = errors.New("cancelled by a signal")

const (
	// interruptSignal interrupts a thread's blocking system call. It is an otherwise unused
	// real-time signal, which the Go runtime handles by doing nothing.
	interruptSignal = unix.Signal(50)
	// interruptInterval is how often interruptSignal is resent, because a signal that arrives
	// before the system call has started has no effect.
	interruptInterval = 5 * time.Millisecond
)

// catchSignals creates the c.signals channel. If isNeeded is true, it also redirects termination
// signals to that channel, so that they do not kill the process.
func (c *cancellation) catchSignals(isNeeded bool) {
	c.signals = make(chan os.Signal, 16)
	if isNeeded {
		c.delaySignals()
	}
}

func (c *cancellation) delaySignals() {
	c.isCatching = true
	supervise.IgnoreReloads()
	signal.Notify(c.signals, supervise.TerminationSignals...)
}

// isCancelled reports whether a signal has arrived.
func (c *cancellation) isCancelled() bool {
	if c.caught == nil && len(c.signals) > 0 {
		c.caught = <-c.signals
	}
	return c.caught != nil
}

// cancellable wraps a function that blocks in a system call, so that c can interrupt it. This works
// even on a thread that has all signals blocked (see WithSignalsBlocked).
//
// The wrapper fails with errCancelled after a termination signal, and with ETIMEDOUT once
// c.timeLimit fires. If the function succeeds despite the interruption, so does the wrapper.
func cancellable[T any](c *cancellation, wait func() (T, error)) func() (T, error) {
	if !c.isCatching && c.timeLimit == nil {
		return wait
	}
	return func() (v T, err error) {
		var set unix.Sigset_t
		const wordBits = 1024 / len(set.Val)
		set.Val[int(interruptSignal-1)/wordBits] = 1 << (int(interruptSignal-1) % wordBits)
		if err := errors.Join(forbidRestart(interruptSignal), unix.PthreadSigmask(unix.SIG_UNBLOCK, &set, nil)); err != nil {
			return v, err
		}

		thread := unix.Gettid()
		returned := make(chan struct{})
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			c.interruptAfterSignal(thread, returned)
		}()
		v, err = wait()
		close(returned)
		<-ended

		if err != nil && c.isCancelled() {
			err = errCancelled
		} else if errors.Is(err, unix.EINTR) && c.hasTimedOut {
			err = unix.ETIMEDOUT
		}
		return v, err
	}
}

// withCancellation returns a context that is canceled by a termination signal. A goroutine waits
// for the signal and stores it in c.caught. To avoid racing with that goroutine, call the returned
// stop function before using c again.
func (c *cancellation) withCancellation(parent context.Context) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancel(parent)
	var watching sync.WaitGroup
	watching.Go(func() {
		select {
		case c.caught = <-c.signals:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() { cancel(); watching.Wait() }
}

// forbidRestart clears SA_RESTART on a signal's handler, like siginterrupt(3). The Go runtime sets
// that flag, which would make the kernel restart an interrupted F_OFD_SETLKW.
func forbidRestart(sig unix.Signal) error {
	const saRestart, sigsetSize = 0x10000000, 8
	var action struct {
		handler, flags, restorer uintptr
		mask                     uint64
	}
	_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(sig), 0, uintptr(unsafe.Pointer(&action)), sigsetSize, 0, 0)
	action.flags &^= saRestart
	if errno == 0 {
		_, _, errno = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(sig), uintptr(unsafe.Pointer(&action)), 0, sigsetSize, 0, 0)
	}
	if errno != 0 {
		return errno
	}
	return nil
}

// interruptAfterSignal interrupts a thread's blocking system call once a termination signal arrives
// or c.timeLimit fires. It keeps interrupting the thread until the channel argument is closed. The
// caller must close it when the system call has returned.
func (c *cancellation) interruptAfterSignal(thread int, returned <-chan struct{}) {
	for signals, again := c.signals, (<-chan time.Time)(nil); ; again = time.After(interruptInterval) {
		select {
		case c.caught = <-signals:
			signals = nil
		case <-c.timeLimit:
			c.hasTimedOut = true
		case <-again:
		case <-returned:
			return
		}
		// The thread still exists, because the waiting goroutine is locked to it.
		_ = unix.Tgkill(os.Getpid(), thread, interruptSignal)
	}
}

// exitIfCancelled re-raises the deferred signal if err is errCancelled, so that the process dies of
// it. Any other error is returned unchanged.
func (c *cancellation) exitIfCancelled(err error) error {
	if !errors.Is(err, errCancelled) {
		return err
	}
	sig := c.caught.(unix.Signal)
	if sig != unix.SIGQUIT { // for SIGQUIT, the Go runtime would dump its stacks
		signal.Reset(sig)
		runtime.LockOSThread() // so that the signal is handled before Tgkill returns
		_ = unix.Tgkill(os.Getpid(), unix.Gettid(), sig)
	}
	return exit.Status(128 + int(sig))
}
