package client

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

func TestUnwatchableLockIsLost(t *testing.T) {
	fd, err := unix.Open("/dev/null", unix.O_RDONLY|unix.O_CLOEXEC, 0) // epoll rejects it with EPERM
	if err != nil {
		t.Fatal(err)
	}
	l := newHeldLock(fd, "/dev/null", grant{})
	defer l.Unlock()

	l.watchFor(0)
	if err := l.Err(); !errors.Is(err, ErrLost) || !errors.Is(err, unix.EPERM) {
		t.Errorf("Err = %v, want it to match ErrLost and EPERM", err)
	}
}
