// Package boottime provides CLOCK_BOOTTIME, the clock used for leases and deadlines. Unlike the
// monotonic clock of package time, it keeps running while the machine is suspended. Its value
// differs between time namespaces, so processes exchange a deadline as a duration, which the
// receiver adds to its own clock.
//
// The Go API of this package has no compatibility promise.
package boottime

import (
	"math"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Never is a deadline that never arrives. Adding to it overflows.
const Never time.Duration = math.MaxInt64

// Now returns the time since boot, including time spent suspended.
func Now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("CLOCK_BOOTTIME: " + err.Error()) // supported since Linux 2.6.39
	}
	return time.Duration(ts.Nano())
}

// A Timer fires at an absolute CLOCK_BOOTTIME time. If that time passes while the machine is
// suspended, it fires immediately on resume.
type Timer struct {
	// C receives a value when the timer fires. The value may be left over from an earlier Set, so
	// the receiver must compare Now with its deadline.
	C <-chan struct{}

	fd   int
	file *os.File
	done chan struct{}
}

// NewTimer returns a disarmed timer. It uses a file descriptor and a goroutine until it is closed.
func NewTimer() (*Timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("timerfd_create", err)
	}
	fired := make(chan struct{}, 1)
	t := &Timer{C: fired, fd: fd, file: os.NewFile(uintptr(fd), "timer"), done: make(chan struct{})}
	go t.forwardExpirations(fired)
	return t, nil
}

// Set arms the timer for the given time, or disarms it for Never. A time in the past fires
// immediately. Set must not be called after Close.
func (t *Timer) Set(at time.Duration) {
	var spec unix.ItimerSpec // zero stops the timer
	if at != Never {
		spec.Value = unix.NsecToTimespec(int64(max(at, 1)))
	}
	if err := unix.TimerfdSettime(t.fd, unix.TFD_TIMER_ABSTIME, &spec, nil); err != nil {
		panic("timerfd_settime: " + err.Error()) // only for a closed timer
	}
}

// Close releases the timer's descriptor and waits for its goroutine to exit.
func (t *Timer) Close() {
	t.file.Close()
	<-t.done
}

func (t *Timer) forwardExpirations(fired chan<- struct{}) {
	defer close(t.done)
	for count := make([]byte, 8); ; {
		if _, err := t.file.Read(count); err != nil {
			return
		}
		select {
		case fired <- struct{}{}:
		default:
		}
	}
}
