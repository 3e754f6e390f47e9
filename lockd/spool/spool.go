// Package spool writes in the background to a destination that may hang, such as a pipe to a log
// shipper or a file on a failing disk. Code that renews a lease, applies the log or grants a lock
// must not hang with it.
//
// The Go API of this package has no compatibility promise.
package spool

import (
	"bytes"
	"io"
	"sync"
	"time"
)

// maxBytes is the backlog at which a Writer starts to drop writes.
const maxBytes = 4 << 20

// A Writer passes each write on in one piece and in order, or drops it if the backlog is too large.
// It ignores the destination's errors. Its goroutine exists only while there is a backlog. The
// exported fields must be set before first use. A Writer is safe for concurrent use.
type Writer struct {
	To io.Writer
	// WaitPerSecond is the total time for which callers of Write may wait for the destination in
	// each second. With a few milliseconds, a healthy destination has each line before the caller
	// continues, and so before it can crash. Nobody waits behind a backlog. Zero means never wait.
	WaitPerSecond time.Duration
	// OnDrained, if set, gets the number of dropped lines once the backlog is gone. It may call Write.
	OnDrained func(dropped uint64)

	mu           sync.Mutex
	backlog      [][]byte
	backlogBytes int
	drained      chan struct{} // closed when the goroutine exits; nil if there is none
	progressAt   time.Time     // when the current write to the destination started
	dropped      uint64        // lines
	reported     uint64        // dropped lines that OnDrained has heard of

	secondStart time.Time
	waited      time.Duration // since secondStart
}

// Write queues a copy of p. It never fails.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.backlogBytes >= maxBytes {
		w.dropped += uint64(bytes.Count(p, []byte{'\n'}))
		return len(p), nil
	}
	w.backlog = append(w.backlog, bytes.Clone(p))
	w.backlogBytes += len(p)
	if w.drained == nil {
		w.drained = make(chan struct{})
		w.progressAt = time.Now()
		go w.drain()
		w.waitWithinBudget()
	}
	return len(p), nil
}

// Flush waits until the backlog is gone, for at most limit. The time for which the destination has
// already been stuck counts toward that limit.
func (w *Writer) Flush(limit time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.awaitDrained(limit - time.Since(w.progressAt))
}

// Dropped returns the number of lines that were dropped so far.
func (w *Writer) Dropped() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dropped
}

// waitWithinBudget implements WaitPerSecond. The caller must hold w.mu.
func (w *Writer) waitWithinBudget() {
	began := time.Now()
	if began.Sub(w.secondStart) >= time.Second {
		w.secondStart = began
		w.waited = 0
	}
	w.awaitDrained(w.WaitPerSecond - w.waited)
	w.waited += time.Since(began)
}

// awaitDrained releases w.mu, which the caller must hold, while it waits.
func (w *Writer) awaitDrained(limit time.Duration) {
	drained := w.drained
	if drained == nil || limit <= 0 {
		return
	}
	w.mu.Unlock()
	defer w.mu.Lock()
	select {
	case <-drained:
	case <-time.After(limit):
	}
}

func (w *Writer) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.backlog) > 0 {
		w.writeOldest()
		if len(w.backlog) == 0 {
			w.reportDropped()
		}
	}
	w.backlog = nil
	close(w.drained)
	w.drained = nil
}

// writeOldest releases w.mu, which the caller must hold, during the write.
func (w *Writer) writeOldest() {
	oldest := w.backlog[0]
	w.backlog[0] = nil
	w.backlog = w.backlog[1:]
	w.backlogBytes -= len(oldest)
	w.progressAt = time.Now()

	w.mu.Unlock()
	defer w.mu.Lock()
	_, _ = w.To.Write(oldest)
}

// reportDropped releases w.mu, which the caller must hold, during the callback.
func (w *Writer) reportDropped() {
	count := w.dropped - w.reported
	if count == 0 || w.OnDrained == nil {
		return
	}
	w.reported = w.dropped

	w.mu.Unlock()
	defer w.mu.Lock()
	w.OnDrained(count)
}
