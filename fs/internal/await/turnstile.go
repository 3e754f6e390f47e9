package await

import (
	"sync/atomic"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
)

// Turnstile admits one request at a time. The others wait without blocking the loop. The zero value
// is free.
type Turnstile struct {
	// freed is nil while the turnstile is free, and noWaiters while it is busy and no request
	// waits. Any other channel is closed when the turnstile becomes free.
	freed atomic.Pointer[chan struct{}]
}

var noWaiters = new(chan struct{})

// TryEnter returns nil if the caller is admitted. Otherwise it returns a channel to wait for before
// the next try.
func (t *Turnstile) TryEnter() <-chan struct{} {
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

// Enter waits until the caller is admitted. It returns EINTR after an interrupt and, with try,
// EAGAIN instead of waiting.
func (t *Turnstile) Enter(c *lockd.Call, try bool) syscall.Errno {
	for {
		busy := t.TryEnter()
		if busy == nil {
			return 0
		}
		if try {
			return syscall.EAGAIN
		}
		if !DoneWhileIdle(c, busy) {
			return syscall.EINTR
		}
	}
}

// Leave admits the next request.
func (t *Turnstile) Leave() {
	if freed := t.freed.Swap(nil); freed != noWaiters {
		close(*freed)
	}
}
