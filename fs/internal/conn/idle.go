package conn

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
)

// idleRequests tracks the parked requests that are idle: they are only waiting, and can be replayed
// after a reload (see Loop.SetIdle). If such a wait finishes while the mount is suspended,
// idleRequests keeps the handler from continuing. It is guarded by parkedRequests.mu.
type idleRequests struct {
	lastSeq uint64              // sequence number of the newest idleWait
	idle    map[uint64]idleWait // keyed by request ID
	// gate blocks request handlers that wake up while the mount is suspended (see awaitGate).
	// Closing the channel lets them continue. The field is nil when no handler needs to be blocked.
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

// SetIdle sets whether a request is idle. A request is idle while its handler waits for something
// that may take forever, such as the release of a lock. The handler must not have changed anything
// yet, because a reload replays idle requests from the start.
//
// SetIdle may be called from any goroutine, even while holding a mutex. After the wait, the handler
// itself must call [Loop.Park] again, which holds it back if the mount is suspended.
//
// An idle request that exceeds its user's memory limit is canceled and fails with ENOMEM.
func (l *Loop) SetIdle(unique uint64, idle bool) {
	if isOverLimit := l.parked.setIdle(unique, idle); idle && isOverLimit {
		l.parked.cancel(unique)
	}
}

// setIdle records whether a request is idle, that is, only waiting and safe to replay (see
// Loop.SetIdle). It reports whether the request is parked and exceeds its user's memory limit.
func (p *parkedRequests) setIdle(unique uint64, idle bool) (isOverLimit bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wait, wasIdle := p.idle[unique]
	switch {
	case idle && !wasIdle:
		p.lastSeq++
		p.idle[unique] = idleWait{seq: p.lastSeq}
		p.noteChange()
	case idle || (wasIdle && p.gate != nil):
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

// awaitResume blocks until the loop resumes, if the loop is suspended and the request may be
// replayed by the new daemon (see SetIdle). Otherwise it returns immediately. If the new daemon has
// taken over (see Abandon), the calling goroutine exits.
func (l *Loop) awaitResume(unique uint64) {
	if l.suspension.isActive.Load() {
		l.parked.awaitGate(unique)
	}
}

// awaitGate blocks a request's handler while the mount is suspended, if the new daemon may replay
// that request (see Loop.SetIdle). Other handlers must not be blocked, because Suspend waits for
// them to finish. If the new daemon has taken over the mount, the calling goroutine exits.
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

// nextChange returns a channel that is closed the next time a request completes or starts an
// indefinite wait (see Loop.SetIdle). The caller holds mu.
func (p *parkedRequests) nextChange() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

// awaitHandlers is a step of Suspend. It waits until every parked request that the isKind callback
// selects has either completed or been marked as only waiting (see SetIdle). From then on, the
// handlers of the marked requests cannot continue until the loop resumes.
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

// findBusy returns a parked request that Suspend still has to wait for, or nil. It considers only
// requests for which isKind returns true. A request in an indefinite wait (see Loop.SetIdle) is
// skipped, unless the kernel may be holding a directory lock for it. The caller holds mu.
func (p *parkedRequests) findBusy(isKind func(request []byte) bool) *frame {
	for unique, f := range p.byUnique {
		if _, isIdle := p.idle[unique]; isKind(f.in[0]) && (!isIdle || !mayWaitLong(f.in[0])) {
			return f
		}
	}
	return nil
}

// release wakes the request handlers that were blocked while the mount was suspended. If abandon is
// true, their goroutines exit instead of continuing.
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

// listIdle returns the requests that are in an indefinite wait, such as for a lock (see
// Loop.SetIdle). They are ordered by when they started waiting.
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
		requests[i] = Request{Bytes: slices.Clone(f.in[0]), Interrupted: f.interrupted}
		if !f.isOverLimit {
			requests[i].PaidBytes = f.size
		}
	}
	return requests
}

// noteInterrupted records that an INTERRUPT arrived for a request while the request was queued. It
// is called just before the request's handler starts. If the handler parks, the request is
// canceled.
func (p *parkedRequests) noteInterrupted(unique uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nextInterrupted = unique
}
