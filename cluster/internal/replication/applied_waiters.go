package replication

import (
	"context"
	"sync"
	"sync/atomic"
)

// AppliedWaiters lets goroutines wait until this host has applied a given log index. The zero value
// is ready for use.
type AppliedWaiters struct {
	hasWaiters atomic.Bool // lets Wake skip the mutex when nobody is waiting

	mu    sync.Mutex
	wakes map[chan struct{}]uint64 // maps each waiter's channel to the index it waits for
}

// Wake wakes the goroutines that wait for entries up to index. The goroutine that applies entries
// calls it.
func (w *AppliedWaiters) Wake(index uint64) {
	if !w.hasWaiters.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for wake, at := range w.wakes {
		if at <= index {
			close(wake)
			delete(w.wakes, wake)
		}
	}
	w.hasWaiters.Store(len(w.wakes) > 0)
}

// Wait blocks until this host has applied the entry at the given index, or ctx is done. The applied
// callback returns the index of the last applied entry.
func (w *AppliedWaiters) Wait(ctx context.Context, index uint64, applied func() uint64) error {
	wake := make(chan struct{})
	w.mu.Lock()
	if w.wakes == nil {
		w.wakes = map[chan struct{}]uint64{}
	}
	w.wakes[wake] = index
	w.hasWaiters.Store(true)
	w.mu.Unlock()

	w.Wake(applied()) // check after registering, so that no wakeup is missed
	select {
	case <-wake:
		return nil
	case <-ctx.Done():
		w.mu.Lock()
		delete(w.wakes, wake)
		w.mu.Unlock()
		return ctx.Err()
	}
}
