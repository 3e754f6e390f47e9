package lockd

import (
	"maps"
	"slices"
	"time"
)

const (
	// firstKeyPause is short, so that a nested key with a timeout of a second survives it.
	firstKeyPause   = 250 * time.Millisecond
	longestKeyPause = time.Minute
	keyPauseTick    = 250 * time.Millisecond
)

// A keyPause lets the keys in a directory drain while a request for the directory is waiting.
// During a pause, only a task that holds a lock in the directory can take more.
//
// The other keys cannot wait forever, because a holder may be waiting for one of them: it may have
// asked another task to take it, or its package may not name tasks. So if the directory is still in
// use when the pause ends, keys are served for as long as they were paused, and the next pause is
// twice as long.
type keyPause struct {
	isActive bool
	length   time.Duration
	endsAt   int64     // when isActive changes
	requests []*waiter // the paused requests

	// nested has the keys that have passed this pause. They entitle their task to no further keys,
	// or one task with overlapping locks, such as a leader's workers, would starve the directory.
	nested map[taskID]map[*Lock]bool
}

type taskID struct{ process, task uint32 }

func newKeyPause(now int64) *keyPause {
	return &keyPause{
		isActive: true,
		length:   firstKeyPause,
		endsAt:   now + int64(firstKeyPause),
		nested:   make(map[taskID]map[*Lock]bool),
	}
}

// holdBack pauses l's request if it has to wait, and reports whether it did. The request's task
// holds taskLockCount locks in the directory.
func (p *keyPause) holdBack(l *Lock, taskLockCount int) bool {
	if !p.isActive {
		return false
	}
	id := taskID{l.tgid, l.entry.Task}
	if id.task != 0 && p.hasOuterLock(id, taskLockCount) {
		if p.nested[id] == nil {
			p.nested[id] = make(map[*Lock]bool)
		}
		p.nested[id][l] = true
		return false
	}
	p.requests = append(p.requests, l.wait)
	l.wait.isKeyPaused = true
	return true
}

// hasOuterLock reports whether a task holds more than the keys that have passed this pause.
func (p *keyPause) hasOuterLock(id taskID, lockCount int) bool {
	nested := p.nested[id]
	if lockCount > len(nested) {
		return true
	}
	maps.DeleteFunc(nested, func(l *Lock, _ bool) bool { return !l.entry.IsHeld() && l.wait == nil })
	outerCount := lockCount
	for l := range nested {
		if l.entry.IsHeld() {
			outerCount--
		}
	}
	return outerCount > 0
}

// advance alternates between pausing and serving keys. It returns the requests that resume.
func (p *keyPause) advance(now int64) (resumed []*waiter) {
	p.dropFinished()
	if now < p.endsAt {
		return nil
	}
	if p.isActive {
		resumed = p.resume()
	} else {
		p.isActive = true
		p.length = min(2*p.length, longestKeyPause)
	}
	p.endsAt = now + int64(p.length)
	return resumed
}

// resume ends the pause, and returns the requests that it has held back.
func (p *keyPause) resume() []*waiter {
	p.dropFinished()
	resumed := p.requests
	for _, w := range resumed {
		w.isKeyPaused = false
	}
	p.isActive = false
	p.requests = nil
	clear(p.nested)
	return resumed
}

func (p *keyPause) dropFinished() {
	p.requests = slices.DeleteFunc(p.requests, func(w *waiter) bool { return w.finished })
}
