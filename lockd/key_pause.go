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

	// skippedBreak is the length of the break that patient keys wait through. That joins two pauses
	// into one, from 0.5 to 2.5 s.
	skippedBreak = 2 * firstKeyPause
	// shortestPatientTimeout lets a key wait until the end of that pause, whenever it arrives.
	shortestPatientTimeout = 2750 * time.Millisecond
)

// A keyPause lets the keys in a directory drain while a request for the directory is waiting.
// During a pause, only a task that holds a lock in the directory can take more.
//
// The other keys cannot wait forever, because a holder may be waiting for one of them: it may have
// asked another task to take it, or its package may not name tasks. So if the directory is still in
// use when the pause ends, keys are served during a break of the same length, and the next pause is
// twice as long.
//
// Keys that are held for a second or two cannot drain in the first pauses, so patient keys (see
// isPatientKey) wait through the second break. The first is for all keys, because a holder often
// needs just one more from another task, and a key can have a deadline that the daemon cannot see.
type keyPause struct {
	isActive bool
	length   time.Duration
	endsAt   int64 // when isActive changes

	// the paused requests, in order of arrival
	requests []pausedKey

	// nested has the keys that have passed this pause. They entitle their task to no further keys,
	// or one task with overlapping locks, such as a leader's workers, would starve the directory.
	nested map[taskID]map[*Lock]bool
}

type pausedKey struct {
	wait      *waiter
	isPatient bool
}

// isPatientKey reports whether a request can afford a longer pause. It must name its task, or
// it may well be nested in a key that the directory's request is waiting for.
func isPatientKey(r *Request) bool {
	return r.Task != 0 && (r.Wait == 0 || r.Wait >= shortestPatientTimeout)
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
func (p *keyPause) holdBack(l *Lock, taskLockCount int, isPatient bool) bool {
	key := pausedKey{l.wait, isPatient}
	if !p.appliesTo(key) {
		return false
	}
	id := taskID{l.tgid, l.entry.Task}
	if id.task != 0 && p.hasOuterLock(id, taskLockCount) {
		p.notePassed(l)
		return false
	}
	p.requests = append(p.requests, key)
	l.wait.isKeyPaused = true
	return true
}

// noteSharedKey keeps a reader that arrives during the pause from entitling its task to further keys.
// Otherwise tasks that nest an exclusive key in a shared one would starve a backup.
func (p *keyPause) noteSharedKey(l *Lock, isPatient bool) {
	if p.appliesTo(pausedKey{isPatient: isPatient}) {
		p.notePassed(l)
	}
}

func (p *keyPause) notePassed(l *Lock) {
	id := taskID{l.tgid, l.entry.Task}
	if p.nested[id] == nil {
		p.nested[id] = make(map[*Lock]bool)
	}
	p.nested[id][l] = true
}

func (p *keyPause) appliesTo(key pausedKey) bool {
	return p.isActive || (key.isPatient && p.length == skippedBreak)
}

// hasOuterLock reports whether a task holds more than the keys that have passed this pause.
func (p *keyPause) hasOuterLock(id taskID, lockCount int) bool {
	nested := p.nested[id]
	if lockCount > len(nested) {
		return true
	}
	dropEndedKeys(nested)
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
		p.isActive = false
		clear(p.nested)
		resumed = p.resumeUnless(p.appliesTo)
	} else {
		p.isActive = true
		p.length = min(2*p.length, longestKeyPause)
	}
	p.endsAt = now + int64(p.length)
	return resumed
}

// end returns all requests that are still paused. p must not be used afterward.
func (p *keyPause) end() []*waiter {
	p.dropFinished()
	return p.resumeUnless(func(pausedKey) bool { return false })
}

func (p *keyPause) resumeUnless(staysPaused func(pausedKey) bool) (resumed []*waiter) {
	var remaining []pausedKey
	for _, key := range p.requests {
		if staysPaused(key) {
			remaining = append(remaining, key)
		} else {
			key.wait.isKeyPaused = false
			resumed = append(resumed, key.wait)
		}
	}
	p.requests = remaining
	return resumed
}

func (p *keyPause) dropFinished() {
	p.requests = slices.DeleteFunc(p.requests, func(key pausedKey) bool { return key.wait.finished })
	for id, keys := range p.nested {
		dropEndedKeys(keys)
		if len(keys) == 0 {
			delete(p.nested, id)
		}
	}
}

func dropEndedKeys(keys map[*Lock]bool) {
	maps.DeleteFunc(keys, func(l *Lock, _ bool) bool { return !l.entry.IsHeld() && l.wait == nil })
}
