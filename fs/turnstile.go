package fs

import (
	"sync/atomic"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
)

// turnstile admits one request at a time. The others wait without blocking the loop. The zero value is free.
type turnstile struct {
	// freed is nil while the turnstile is free, and noWaiters while it is busy and no request waits. Any other channel is closed when the
	// turnstile becomes free.
	freed atomic.Pointer[chan struct{}]
}

var noWaiters = new(chan struct{})

// enter returns nil if the caller is admitted. Otherwise it returns a channel to wait for before the next try.
func (t *turnstile) enter() <-chan struct{} {
	for !t.freed.CompareAndSwap(nil, noWaiters) {
		switch freed := t.freed.Load(); freed {
		case nil:
		case noWaiters:
			t.freed.CompareAndSwap(noWaiters, new(make(chan struct{})))
		default:
			return *freed
		}
	}
	return nil
}

// take waits until the caller is admitted. It returns EINTR after an interrupt and, with try, EAGAIN instead of waiting.
func (t *turnstile) take(c *lockd.Call, try bool) syscall.Errno {
	for {
		busy := t.enter()
		if busy == nil {
			return 0
		}
		if try {
			return syscall.EAGAIN
		}
		if !waitIdle(c, busy) {
			return syscall.EINTR
		}
	}
}

// leave admits the next request.
func (t *turnstile) leave() {
	if freed := t.freed.Swap(nil); freed != noWaiters {
		close(*freed)
	}
}
