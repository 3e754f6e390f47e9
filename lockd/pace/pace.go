// Package pace keeps long-running work from monopolizing the daemon. Even work that is split into
// short batches delays every other request if the batches run back to back. A [Pacer] computes how
// long to pause between them, and [Turns] keeps one Pacer per user.
//
// The Go API of this package has no compatibility promise.
package pace

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// slowdown is how many times longer a Pacer makes work take by inserting pauses.
	slowdown = 5
	// credit is the total pause time that a Pacer may skip, so that short bursts of work run at
	// full speed. The credit is replenished while the Pacer is idle.
	credit = 2 * time.Second
	// maxPause caps one pause. A pause is proportional to the duration of the batch before it, and
	// a batch may have been slow only because it waited for something else.
	maxPause = 500 * time.Millisecond
)

// A Pacer computes the pauses between batches of work, so that the work runs for only one fifth of
// the time. The zero value is ready to use.
type Pacer struct {
	paidUntil time.Time // when the work so far would end if none of its pauses were waived
}

// PauseAfter returns how long to pause before the next batch of work. Call it when a batch
// finishes, passing that batch's start time.
func (p *Pacer) PauseAfter(began time.Time) time.Duration {
	now := time.Now()
	owed := max(p.paidUntil.Sub(began), 0) + (slowdown-1)*now.Sub(began)
	owed = min(owed, credit+maxPause)
	p.paidUntil = now.Add(owed)
	return max(owed-credit, 0)
}

// Turns admits one request per user at a time, in order of arrival, so that a user cannot get more
// time or memory by making expensive requests from many threads. The zero value is ready to use.
type Turns struct {
	byUser sync.Map // from uid to *Turn
}

// A Turn is a lock that serializes one user's expensive requests. It does not affect other users.
// See [Turns].
type Turn struct {
	free        chan struct{} // holds a token while no request is admitted
	waiterCount atomic.Int32

	// These fields are guarded by the Turn itself: only the request that holds it may access them.
	startedAt time.Time
	pacer     Pacer
}

// A WaitFunc blocks until a request may run. It must either receive from the given channel and
// return true, or give up and return false.
type WaitFunc func(free <-chan struct{}) bool

// IsTaken reports whether a request by uid would have to wait for its turn.
func (t *Turns) IsTaken(uid uint32) bool {
	turn, isKnown := t.byUser.Load(uid)
	return isKnown && len(turn.(*Turn).free) == 0
}

// Enter acquires and returns the user's [Turn], the lock that serializes that user's requests. The
// caller must release it with Leave. If the Turn is not available, Enter calls the given WaitFunc,
// and returns nil if that function gives up.
func (t *Turns) Enter(uid uint32, wait WaitFunc) *Turn {
	stored, isKnown := t.byUser.LoadOrStore(uid, &Turn{free: make(chan struct{}, 1)})
	turn := stored.(*Turn)
	if isKnown && !turn.await(wait) {
		return nil
	}
	turn.startedAt = time.Now()
	return turn
}

func (t *Turn) await(wait WaitFunc) bool {
	select {
	case <-t.free:
		return true
	default:
	}
	t.waiterCount.Add(1)
	defer t.waiterCount.Add(-1)
	return wait(t.free)
}

// WaiterCount returns the number of requests that are waiting for their turn.
func (t *Turn) WaiterCount() int { return int(t.waiterCount.Load()) }

// Leave lets the next request from the same user run. If isPaced is true, that request may first
// have to sit out a pause, which depends on how long this one took (see [Pacer]). Leave itself does
// not block.
func (t *Turn) Leave(isPaced bool) {
	admit := func() { t.free <- struct{}{} }
	if !isPaced {
		admit()
	} else if pause := t.pacer.PauseAfter(t.startedAt); pause == 0 {
		admit()
	} else {
		time.AfterFunc(pause, admit)
	}
}
