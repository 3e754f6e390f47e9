// Package boottime is the clock of leases and deadlines, CLOCK_BOOTTIME. Unlike the clock of
// package time it continues while the machine is suspended. It differs between time namespaces, so
// a process that learns a deadline from another one asks for a duration and adds that to its own
// clock.
//
// The Go API of this package has no compatibility promise.
package boottime

import (
	"math"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Never is later than every time. Adding to it overflows.
const Never time.Duration = math.MaxInt64

// Now returns the time since the boot.
func Now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("CLOCK_BOOTTIME: " + err.Error()) // Linux has it since 2.6.39
	}
	return time.Duration(ts.Nano())
}

// A Timer fires at a time of this clock, also right after the machine wakes from a suspension.
type Timer struct {
	// C receives a value when the timer fires. The value may be left from an earlier Set, so the
	// receiver compares Now with its deadline.
	C <-chan struct{}

	fd   int
	file *os.File
	done chan struct{}
}

// NewTimer returns a timer that is not set. It has a descriptor and a goroutine until Close.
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

// Set moves the timer to a time. It fires at once if that has passed. Set must not follow Close.
func (t *Timer) Set(at time.Duration) {
	var spec unix.ItimerSpec // zero stops the timer
	if at != Never {
		spec.Value = unix.NsecToTimespec(int64(max(at, 1)))
	}
	if err := unix.TimerfdSettime(t.fd, unix.TFD_TIMER_ABSTIME, &spec, nil); err != nil {
		panic("timerfd_settime: " + err.Error()) // only for a closed timer
	}
}

// Close ends the timer.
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
