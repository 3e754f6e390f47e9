package await

import (
	"sync/atomic"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
)

// Turnstile is a mutex for request handlers. Waiting for it is interruptible and does not block the
// mount's request loop. The zero value is unlocked.
type Turnstile struct {
	// freed is nil while the turnstile is unlocked, and points to noWaiters while it is locked with
	// no request waiting. Otherwise it points to a channel that is closed on unlock.
	freed atomic.Pointer[chan struct{}]
}

var noWaiters = new(chan struct{})

// TryEnter locks the turnstile and returns nil, unless it is already locked. In that case, TryEnter
// returns a channel that is closed when the caller should retry.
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

// Enter waits until it has locked the turnstile, and returns EINTR if the request is interrupted
// first. If the try argument is true, it returns EAGAIN instead of waiting.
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

// Leave unlocks the turnstile and wakes the requests that are waiting for it.
func (t *Turnstile) Leave() {
	if freed := t.freed.Swap(nil); freed != noWaiters {
		close(*freed)
	}
}
