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
	"github.com/lockfs/lockfs/cmd/internal/run/internal/supervise"
)

// A cancellation delays the signals that end run while it takes a persistent lock or adopts one. If
// the process died right after the grant, it would leave an orphan lock of a command that never
// ran, or release an adopted one.
type cancellation struct {
	signals     chan os.Signal
	isCatching  bool
	caught      os.Signal        // nil: none
	timeLimit   <-chan time.Time // ends a wait that has no limit of its own; nil: none
	hasTimedOut bool
}

// errCancelled says that a signal has ended run before it started its command.
var errCancelled = errors.New("cancelled by a signal")

const (
	// interruptSignal ends the wait of a thread. It is a real-time signal without any other use.
	// The Go runtime has a handler for it that does nothing.
	interruptSignal = unix.Signal(50)
	// interruptInterval is the time between two of them. One that arrives before the wait has no
	// effect.
	interruptInterval = 5 * time.Millisecond
)

// catchSignals makes the channel of signals, and begins to delay them if that is needed.
func (c *cancellation) catchSignals(isNeeded bool) {
	c.signals = make(chan os.Signal, 16)
	if isNeeded {
		c.delaySignals()
	}
}

func (c *cancellation) delaySignals() {
	c.isCatching = true
	signal.Notify(c.signals, supervise.TerminationSignals...)
}

// isCancelled reports whether a signal has arrived.
func (c *cancellation) isCancelled() bool {
	if c.caught == nil && len(c.signals) > 0 {
		c.caught = <-c.signals
	}
	return c.caught != nil
}

// cancellable returns a wait for WithSignalsBlocked that fails with errCancelled after a signal. A
// grant at the same moment counts.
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
		thread, returned, ended := unix.Gettid(), make(chan struct{}), make(chan struct{})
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

// withCancellation returns a context that a signal ends. The caller must call stop before it uses
// the cancellation again.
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

// forbidRestart takes SA_RESTART from the handler of a signal, as siginterrupt(3) does. The Go
// runtime sets that flag, and the kernel would then begin an interrupted F_OFD_SETLKW again.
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

// interruptAfterSignal waits for a signal or the time limit, and then interrupts a thread until its
// wait has returned.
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
		// the thread exists, as the wait keeps it
		_ = unix.Tgkill(os.Getpid(), thread, interruptSignal)
	}
}

// exitIfCancelled lets a delayed signal end this process if err is errCancelled. It returns other
// errors.
func (c *cancellation) exitIfCancelled(err error) error {
	if !errors.Is(err, errCancelled) {
		return err
	}
	sig := c.caught.(unix.Signal)
	if sig != unix.SIGQUIT { // for that the Go runtime would print its stacks
		signal.Reset(sig)
		runtime.LockOSThread() // the thread handles the signal before the call returns
		_ = unix.Tgkill(os.Getpid(), unix.Gettid(), sig)
	}
	return exit.Status(128 + int(sig))
}
