// This file implements linearizable reads, which wait until the host has applied everything that
// was committed when the read started.

package lockd

import (
	"context"
	"slices"
	"time"
)

// A linearizableRead is a pending read. It completes once the host has applied both the log entry
// at index and its own commands up to sequence number seq. Its fields are guarded by core.mu.
type linearizableRead struct {
	index uint64
	queue *commandQueue
	seq   uint64
	done  chan bool // buffered; receives whether the host has caught up
}

// readIndexTimeout limits one attempt at a linearizable read. The host first learns which log entry
// it must reach (Raft's read index), and then waits until it has applied that entry. The entry may
// never arrive, because a new leader can discard it.
const readIndexTimeout = time.Second

// awaitReadIndex obtains a read index, and reports whether the host caught up with it within limit.
func (p *proposer) awaitReadIndex(c *Call, limit time.Duration) (isCaughtUp bool) {
	p.mu.Lock()
	r := &linearizableRead{queue: p.queue, seq: p.lastSeq(), done: make(chan bool, 1)}
	p.mu.Unlock()
	if r.queue == nil {
		return false
	}

	p.cfg.Log.ReadIndex(func(index uint64, err error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		r.index = index
		if err != nil || r.queue == nil {
			r.done <- false
		} else if !p.finishRead(r) {
			p.reads = append(p.reads, r)
		}
	})

	select {
	case isCaughtUp = <-r.done:
		return isCaughtUp
	default:
	}

	c.ParkOnce()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case isCaughtUp = <-r.done:
		return isCaughtUp
	case <-timer.C:
	}

	p.abandonRead(r)
	return false
}

// awaitHandled waits until the host has handled the log entry at index.
func (p *proposer) awaitHandled(ctx context.Context, index uint64) error {
	p.mu.Lock()
	r := &linearizableRead{index: index, queue: p.queue, done: make(chan bool, 1)}
	if r.queue == nil {
		r.done <- false
	} else if !p.finishRead(r) {
		p.reads = append(p.reads, r)
	}
	p.mu.Unlock()

	select {
	case isCaughtUp := <-r.done:
		if !isCaughtUp {
			return errSessionLost
		}
		return nil
	case <-ctx.Done():
		p.abandonRead(r)
		return ctx.Err()
	}
}

func (p *proposer) abandonRead(r *linearizableRead) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.queue = nil // for a late ReadIndex callback
	p.reads = slices.DeleteFunc(p.reads, func(other *linearizableRead) bool { return other == r })
}

// finishRead completes r if the host has caught up, or fails it if the session has changed. It
// returns false if r must keep waiting.
func (p *proposer) finishRead(r *linearizableRead) bool {
	isSameSession := r.queue == p.queue
	if isSameSession && (p.handledIndex < r.index || !p.hasResult(r.seq)) {
		return false
	}
	r.done <- isSameSession
	return true
}

// noteHandled records that the host has handled all entries up to index, and completes the reads
// that were waiting for them.
func (p *proposer) noteHandled(index uint64) {
	p.handledIndex = index
	p.reads = slices.DeleteFunc(p.reads, p.finishRead)
}
