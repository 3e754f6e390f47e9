// A linearizable read waits until the host has applied all that was committed when it began.

package lockd

import (
	"slices"
	"time"
)

// A linearizableRead waits for an entry, and for the commands that this host had queued before it.
// Its fields are guarded by core.mu.
type linearizableRead struct {
	index uint64
	queue *commandQueue
	seq   uint64
	done  chan bool // gets whether the host has caught up; holds one
}

// readIndexTimeout limits the wait for an index and its entry, which the next leader may have dropped.
const readIndexTimeout = time.Second

// AwaitLinearizable is Barrier without an entry in the log, unless the leader is new, old or lost.
func (h *Host) AwaitLinearizable(c *Call) error {
	began, limit := time.Now(), h.cfg.OpTimeout
	if h.proposer.awaitReadIndex(c, min(readIndexTimeout, limit/2)) {
		return nil
	}
	limit = max(limit-time.Since(began), limit/2)
	_, err := h.proposer.execute(c, newBarrier(), &pendingCommand{}, waitLimits{timeout: limit, abortsIfCallerDies: true})
	return err
}

// awaitReadIndex reports whether the host has caught up with the read index within the limit.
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
	p.mu.Lock()
	defer p.mu.Unlock()
	r.queue, p.reads = nil, slices.DeleteFunc(p.reads, func(other *linearizableRead) bool { return other == r })
	return false
}

// finishRead ends a read if it can, and reports whether it has.
func (p *proposer) finishRead(r *linearizableRead) bool {
	isSameSession := r.queue == p.queue
	if isSameSession && (p.handledIndex < r.index || !p.hasResult(r.seq)) {
		return false
	}
	r.done <- isSameSession
	return true
}

// noteHandled is called when the host has handled the changes up to an entry.
func (p *proposer) noteHandled(index uint64) {
	p.handledIndex = index
	p.reads = slices.DeleteFunc(p.reads, p.finishRead)
}
