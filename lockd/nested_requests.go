// This file handles requests that may be nested inside another lock of the same process, while a
// third request waits for that lock. A nested request must overtake the third one, or neither would
// ever be granted. An independent request must not, or a process's threads could starve the third
// one. The host cannot tell the two apart, so such a request first waits, and then overtakes.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// sharedOvertakeDelay is how long a request for a second shared lock stays behind a writer.
// chainedOvertakeDelay applies if the process's other locks have skipped the queue themselves. It is
// much longer, or threads with overlapping locks would let each other in forever.
const (
	sharedOvertakeDelay  = time.Second
	chainedOvertakeDelay = time.Minute
)

// scheduleSharedOvertake lets l's blocking request skip the queue after a delay, if its process
// still holds a shared lock on the same resource by then.
func (h *Host) scheduleSharedOvertake(l *Lock) {
	w := l.wait
	if w == nil || w.overtake != nil || l.async || w.flags&queue.NoDlckWt != 0 || !l.entry.CanShareOwnLock(0) {
		return
	}
	ignored := queue.HeadQue // LetOvertake sets this flag
	w.overtake = time.AfterFunc(sharedOvertakeDelay, func() {
		h.mu.Lock()
		defer h.unlock()
		if !h.phase.isActive() {
			return
		}
		h.updateTime()
		switch {
		case !w.isPendingOn(l):
		case l.entry.CanShareOwnLock(ignored):
			h.table.LetOvertake(&l.entry)
		case ignored != 0:
			ignored = 0
			w.overtake.Reset(chainedOvertakeDelay)
		}
	})
}

const (
	// firstKeyPause is short, so that a nested key with a timeout of a second survives it.
	firstKeyPause   = 250 * time.Millisecond
	longestKeyPause = time.Minute
	keyPauseTick    = 250 * time.Millisecond
)

// A keyPause lets the keys in a directory drain while a request for the directory is waiting.
// During a pause, a process's keys do not entitle it to take more.
//
// If the directory is still in use when the pause ends, keys are either nested or held for longer.
// The host then serves keys for as long as it had paused them, and tries again for twice as long.
type keyPause struct {
	isActive bool
	length   time.Duration
	endsAt   int64     // when isActive changes
	requests []*waiter // the paused requests
}

// pauseKey reports whether l's request must be queued as if its process had no other locks. That
// applies to requests for keys, which are exempt from deadlock detection and name no task.
func (h *Host) pauseKey(l *Lock, r *Request, own table.OwnLocks) bool {
	isKey := r.Flags&queue.NoDlckWt != 0 && r.Task == 0 && !l.entry.IsHeld()
	hasOtherLocks := len(own.Locks) > 0 || own.Index != nil
	if !isKey || !hasOtherLocks || table.NeverWaitsForHolder(r.Mode, r.Flags) {
		return false
	}
	v := h.View()
	if slices.ContainsFunc(own.Locks, func(o *table.Lock) bool { return isAbove(v, o.Ino, r.Ino) }) {
		return false // the process has locked or requested the directory itself
	}

	for _, dir := range v.Ancestors(nil, r.Ino) {
		if dir == r.Ino || !h.table.IsRequested(dir) {
			continue
		}
		p := h.keyPauses[dir]
		if p == nil {
			p = h.startKeyPause(dir)
		}
		if p.isActive {
			p.requests = append(p.requests, l.wait)
			l.wait.isKeyPaused = true
		}
		return p.isActive
	}
	return false
}

func (h *Host) startKeyPause(dir uint64) *keyPause {
	p := &keyPause{isActive: true, length: firstKeyPause, endsAt: h.cfg.Now() + int64(firstKeyPause)}
	if h.keyPauses == nil {
		h.keyPauses = make(map[uint64]*keyPause)
	}
	h.keyPauses[dir] = p
	h.runAfter(keyPauseTick, func() { h.tickKeyPause(dir, p) })
	return p
}

// tickKeyPause alternates between pausing and serving keys, until no request waits for dir.
func (h *Host) tickKeyPause(dir uint64, p *keyPause) {
	h.mu.Lock()
	defer h.unlock()
	p.requests = slices.DeleteFunc(p.requests, func(w *waiter) bool { return w.finished })
	if !h.table.IsRequested(dir) {
		delete(h.keyPauses, dir)
		h.resumeKeys(p)
		return
	}

	if now := h.cfg.Now(); now >= p.endsAt {
		if p.isActive {
			h.resumeKeys(p)
		} else {
			p.isActive = true
			p.length = min(2*p.length, longestKeyPause)
		}
		p.endsAt = now + int64(p.length)
	}
	h.runAfter(keyPauseTick, func() { h.tickKeyPause(dir, p) })
}

// resumeKeys ends a pause, and tells the table which other locks the requesting processes have.
func (h *Host) resumeKeys(p *keyPause) {
	for _, w := range p.requests {
		w.isKeyPaused = false
		h.ownLocks.startSearch(w.report.lock)
	}
	p.isActive = false
	p.requests = nil
}
