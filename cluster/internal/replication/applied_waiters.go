package replication

import (
	"context"
	"sync"
	"sync/atomic"
)

// AppliedWaiters wakes goroutines when an entry was applied here. Its zero value is ready for use.
type AppliedWaiters struct {
	hasWaiters atomic.Bool // some goroutine waits

	mu    sync.Mutex
	wakes map[chan struct{}]uint64 // by the channel to close: the entry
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

// Wait waits until the applied index is at least index. applied returns the present one.
func (w *AppliedWaiters) Wait(ctx context.Context, index uint64, applied func() uint64) error {
	wake := make(chan struct{})
	w.mu.Lock()
	if w.wakes == nil {
		w.wakes = map[chan struct{}]uint64{}
	}
	w.wakes[wake] = index
	w.hasWaiters.Store(true)
	w.mu.Unlock()
	w.Wake(applied()) // the entry may have been applied before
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
