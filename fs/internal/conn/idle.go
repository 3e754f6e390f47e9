package conn

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
)

// idleRequests tracks the parked requests that are idle, meaning that they are only waiting and can
// be replayed after a reload (see Loop.SetIdle). It blocks their handlers during a suspension. It
// is guarded by parkedRequests.mu.
type idleRequests struct {
	lastSeq uint64              // sequence number of the newest idleWait
	idle    map[uint64]idleWait // keyed by request ID
	// gate blocks idle handlers that wake up during a suspension, and is closed when the suspension
	// ends. It is nil when they are free to continue.
	gate      chan struct{}
	abandoned bool // handlers exit when they reach the gate
	// changed is closed when a request completes or becomes idle. It is nil if nobody is waiting.
	changed chan struct{}

	nextInterrupted uint64 // ID of the last request that was interrupted before it started
}

// idleWait is the state of one idle request handler (see Loop.SetIdle).
type idleWait struct {
	seq     uint64 // orders the handlers by when they became idle
	isWoken bool   // the handler has been woken, but the gate is blocking it
}

// SetIdle marks a request's handler as idle or no longer idle. An idle handler is waiting for
// something that may take forever, such as the release of a lock, and has had no side effects, so
// its request can be replayed from the start. SetIdle may be called from any goroutine, even while
// holding a mutex. The handler itself must call Park before it continues.
//
// An idle request that exceeds its user's memory limit is canceled and fails with ENOMEM.
func (l *Loop) SetIdle(unique uint64, idle bool) {
	if isOverLimit := l.parked.setIdle(unique, idle); idle && isOverLimit {
		l.parked.cancel(unique)
	}
}

// setIdle records whether a request is idle (see Loop.SetIdle). It reports whether the request is
// parked and exceeds its user's memory limit.
func (p *parkedRequests) setIdle(unique uint64, idle bool) (isOverLimit bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wait, wasIdle := p.idle[unique]
	switch {
	case idle && !wasIdle:
		p.lastSeq++
		p.idle[unique] = idleWait{seq: p.lastSeq}
		p.noteChange()
	case idle || wasIdle && p.gate != nil:
		// A handler that is woken during a suspension stays in the idle set, so that its request is
		// still handed over.
		wait.isWoken = !idle
		p.idle[unique] = wait
	default:
		delete(p.idle, unique)
	}
	f := p.byUnique[unique]
	return f != nil && f.isOverLimit
}

// awaitResume blocks a handler that was idle (see SetIdle) and has just woken up, for as long as
// the loop is suspended. Other handlers do not block here. After Abandon, it exits the goroutine.
func (l *Loop) awaitResume(unique uint64) {
	if l.suspension.isActive.Load() {
		l.parked.awaitGate(unique)
	}
}

// awaitGate blocks an idle handler until the suspension ends, and exits the goroutine if the loop
// was abandoned. Other handlers do not block here, because the suspension waits for them.
func (p *parkedRequests) awaitGate(unique uint64) {
	p.mu.Lock()
	gate, abandoned := p.gate, p.abandoned
	f := p.byUnique[unique]
	if _, isIdle := p.idle[unique]; !isIdle || f == nil || !mayWaitLong(f.in[0]) {
		gate = nil
	}
	p.mu.Unlock()
	if gate != nil {
		<-gate
		p.mu.Lock()
		abandoned = p.abandoned
		p.mu.Unlock()
	}
	if abandoned {
		runtime.Goexit()
	}
}

// noteChange wakes awaitHandlers after a request completes or becomes idle. The caller holds mu.
func (p *parkedRequests) noteChange() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// nextChange returns a channel that is closed the next time a request completes or becomes idle.
// The caller holds mu.
func (p *parkedRequests) nextChange() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

// awaitHandlers waits until every parked request that the isKind callback selects has completed or
// is idle (see SetIdle). From then on, idle handlers that wake up block until the suspension ends.
func (l *Loop) awaitHandlers(ctx context.Context, isKind func(request []byte) bool) error {
	p := &l.parked
	for {
		p.mu.Lock()
		busy := p.findBusy(isKind)
		if busy == nil {
			if p.gate == nil {
				p.gate = make(chan struct{})
			}
			p.mu.Unlock()
			return nil
		}

		h, changed := *header(busy.in[0]), p.nextChange()
		p.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("mount %s: request %s from thread %d (user %d) did not complete: %w", l.mount.MountPoint(),
				opcodeName(h.Opcode), h.Pid, h.Uid, ctx.Err())
		}
	}
}

// findBusy returns a parked request that the isKind callback selects and that is not idle (see
// Loop.SetIdle), or nil if there is none. If the kernel may be holding a directory lock for a
// request, that request counts as busy until it completes. The caller holds mu.
func (p *parkedRequests) findBusy(isKind func(request []byte) bool) *frame {
	for unique, f := range p.byUnique {
		if _, isIdle := p.idle[unique]; isKind(f.in[0]) && (!isIdle || !mayWaitLong(f.in[0])) {
			return f
		}
	}
	return nil
}

// release is called at the end of a suspension, and unblocks the handlers that woke up during it.
// If the abandon argument is true, they exit instead of continuing.
func (p *parkedRequests) release(abandon bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.abandoned = abandon
	if p.gate != nil {
		close(p.gate)
		p.gate = nil
	}
	maps.DeleteFunc(p.idle, func(_ uint64, wait idleWait) bool { return wait.isWoken })
}

// listIdle returns the requests whose handlers are idle, in the order in which they became idle.
func (p *parkedRequests) listIdle() []Request {
	p.mu.Lock()
	defer p.mu.Unlock()

	var uniques []uint64
	for unique := range p.idle {
		if p.byUnique[unique] != nil {
			uniques = append(uniques, unique)
		}
	}
	slices.SortFunc(uniques, func(a, b uint64) int { return cmp.Compare(p.idle[a].seq, p.idle[b].seq) })

	requests := make([]Request, len(uniques))
	for i, unique := range uniques {
		f := p.byUnique[unique]
		requests[i] = Request{Bytes: slices.Clone(f.in[0]), Interrupted: f.interrupted, Waited: !p.idle[unique].isWoken}
		if !f.isOverLimit {
			requests[i].PaidBytes = f.size
		}
	}
	return requests
}

// noteInterrupted records that the next request to start was interrupted while it was queued, so
// that it is canceled if it parks.
func (p *parkedRequests) noteInterrupted(unique uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nextInterrupted = unique
}
