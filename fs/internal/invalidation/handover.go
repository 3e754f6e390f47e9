package invalidation

import (
	"context"
	"fmt"
	"time"
)

// Pause stops writing invalidations, and waits for the write in progress to finish. If ctx expires
// first, Pause fails and the queue keeps running. Invalidations can still be queued while it is
// paused.
func (q *Queue) Pause(ctx context.Context) error {
	if err := q.gate.Pause(ctx); err != nil {
		return fmt.Errorf("a cache invalidation is blocked in the kernel: %w", err)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.paused != nil && q.paused != closedChannel {
		close(q.paused)
	}
	q.paused = closedChannel
	return nil
}

var closedChannel = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

// Paused returns a channel that is closed when the queue is paused.
func (q *Queue) Paused() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.paused == nil {
		q.paused = make(chan struct{})
	}
	return q.paused
}

// Resume restarts a paused queue. It does nothing if the queue is not paused.
func (q *Queue) Resume() {
	q.mu.Lock()
	if q.paused == closedChannel {
		q.paused = nil
	}
	q.mu.Unlock()
	q.gate.Resume()
}

// Pending is an invalidation that has not been sent to the kernel yet. A reload hands it over to
// the new daemon's Queue. See [Invalidation] for the fields.
type Pending struct {
	Kind           Kind
	Ino            uint64
	Name           string
	Offset, Length int64
	Flags          uint32
	At             Name // At.Parent holds Invalidation.Dir
	Index          uint64
	// ExpiresIn is the time left until the kernel's cache expires. It is set only when Kind ==
	// dropped, in the single record that represents all the invalidations that a full queue
	// discarded.
	ExpiresIn time.Duration
}

// Pending returns a paused queue's unwritten invalidations, in order.
func (q *Queue) Pending() (list []Pending) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, part := range [][]*Invalidation{q.unwritten, q.queue} {
		for _, v := range part {
			list = append(list, Pending{v.Kind, v.Ino, v.Name, v.Offset, v.Length, v.Flags, Name{Parent: v.Dir}, v.index, 0})
		}
	}
	if q.expiry.lowestDropped != noIndex {
		list = append(list, Pending{Kind: dropped, Index: q.expiry.lowestDropped, ExpiresIn: time.Until(q.expiry.expiresAt)})
	}
	return list
}

// Add queues the invalidations handed over by the mount's previous Queue. It must be called before
// any other method.
func (q *Queue) Add(list []Pending) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range list {
		if p.Kind == dropped {
			q.expiry.expiresAt = time.Now().Add(p.ExpiresIn)
			q.drop(p.Index)
			continue
		}
		q.push(&Invalidation{subject: subject{p.Kind, p.Ino, p.Name, p.At.Parent}, Offset: p.Offset, Length: p.Length, Flags: p.Flags, index: p.Index})
	}
	q.wakeWaiters() // the dropped invalidations may already have expired
}
