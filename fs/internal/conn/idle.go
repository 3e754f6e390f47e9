package conn

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
)

// idleRequests is the part of parkedRequests that a suspension needs. The mutex of parkedRequests
// guards it.
type idleRequests struct {
	lastSeq uint64              // the place of the newest idleWait
	idle    map[uint64]idleWait // by unique
	// gate holds back idle handlers, and is closed at the end of the suspension. It is nil while
	// they may go on.
	gate      chan struct{}
	abandoned bool // handlers that reach the gate end there
	// changed is closed when a request ends or becomes idle. It is nil if nothing waits for that.
	changed chan struct{}

	nextInterrupted uint64 // unique of the last interrupted request that was taken from the backlog
}

// idleWait is a wait of an idle handler.
type idleWait struct {
	seq     uint64 // grows with each wait
	isWoken bool   // the handler was woken and is held back by the gate
}

// SetIdle notes that the handler of a request becomes idle, or stops being idle. An idle handler
// waits for something that may take for ever, such as the release of a lock, and has changed
// nothing: its request can be done again from the beginning. Any goroutine may call SetIdle, also
// under a mutex. When the handler itself goes on it calls Park.
//
// An idle request that exceeds its user's limit of memory is cancelled, and fails with ENOMEM.
func (l *Loop) SetIdle(unique uint64, idle bool) {
	if isOverLimit := l.parked.setIdle(unique, idle); idle && isOverLimit {
		l.parked.cancel(unique)
	}
}

// setIdle reports whether the request has parked and is beyond the limit of its user.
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
		wait.isWoken = !idle
		p.idle[unique] = wait
	default:
		delete(p.idle, unique)
	}
	f := p.byUnique[unique]
	return f != nil && f.isOverLimit
}

// awaitResume blocks a handler that was idle, for as long as the loop is suspended. After Abandon
// it ends the goroutine.
func (l *Loop) awaitResume(unique uint64) {
	if l.suspension.isActive.Load() {
		l.parked.awaitGate(unique)
	}
}

// awaitGate waits until a handler that was idle may go on.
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

// noteChange wakes the goroutines that wait for a change of a request. The caller holds mu.
func (p *parkedRequests) noteChange() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// nextChange returns a channel that is closed at the next change of a request. The caller holds mu.
func (p *parkedRequests) nextChange() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

// awaitHandlers waits until the handlers of all parked requests of a kind are idle or have ended.
// From then on the idle ones do not go on.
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
			return fmt.Errorf("mount %s: the request %s of thread %d (user %d) does not end: %w", l.mount.MountPoint(),
				opcodeName(h.Opcode), h.Pid, h.Uid, ctx.Err())
		}
	}
}

// findBusy returns a parked request of a kind whose handler is not idle, or nil. Handlers for which
// the kernel may hold the lock of a directory count as busy until they end. The caller holds mu.
func (p *parkedRequests) findBusy(isKind func(request []byte) bool) *frame {
	for unique, f := range p.byUnique {
		if _, isIdle := p.idle[unique]; isKind(f.in[0]) && (!isIdle || !mayWaitLong(f.in[0])) {
			return f
		}
	}
	return nil
}

// release lets the idle handlers go on.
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

// noteInterrupted notes that an interrupted request of the backlog is about to be begun. It is
// cancelled when it parks.
func (p *parkedRequests) noteInterrupted(unique uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nextInterrupted = unique
}
