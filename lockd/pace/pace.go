// Package pace keeps long work from taking all of a daemon's time. Work that is done in short parts
// still delays every other request if the parts follow each other without a pause. A [Pacer] says
// how long to pause, and [Turns] has one for each user.
//
// The Go API of this package has no compatibility promise.
package pace

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// slowdown is how many times as long as the work itself it takes together with its pauses.
	slowdown = 5
	// credit is the length of the pauses that are left out after a quiet time.
	credit = 2 * time.Second
	// maxPause bounds the effect of a part that has waited for something else.
	maxPause = 500 * time.Millisecond
)

// A Pacer limits one series of work to a fifth of the time. The zero value is ready.
type Pacer struct {
	paidUntil time.Time // the end of the work so far, with all its pauses
}

// PauseAfter returns the pause after a part of the work that has just ended.
func (p *Pacer) PauseAfter(began time.Time) time.Duration {
	now := time.Now()
	owed := max(p.paidUntil.Sub(began), 0) + (slowdown-1)*now.Sub(began)
	owed = min(owed, credit+maxPause)
	p.paidUntil = now.Add(owed)
	return max(owed-credit, 0)
}

// Turns admits one request of each user at a time, in their order. So a user gets no more time or
// memory by making long requests in many threads. The zero value is ready.
type Turns struct {
	byUser sync.Map // to *Turn
}

// A Turn is the right to make the next request of one user.
type Turn struct {
	free        chan struct{} // holds a token while no request is admitted
	waiterCount atomic.Int32

	// These belong to the admitted request.
	startedAt time.Time
	pacer     Pacer
}

// A Wait receives from the channel and returns true, or gives up and returns false.
type WaitFunc func(free <-chan struct{}) bool

// IsTaken reports whether a request of a user would have to wait.
func (t *Turns) IsTaken(uid uint32) bool {
	turn, isKnown := t.byUser.Load(uid)
	return isKnown && len(turn.(*Turn).free) == 0
}

// Enter returns the turn of a user, which the caller must leave. If the turn is taken, it calls
// wait, and returns nil if that gives up.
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

// WaiterCount returns the number of requests that wait for the turn.
func (t *Turn) WaiterCount() int { return int(t.waiterCount.Load()) }

// Leave admits the next request: at once, or after the pause of a Pacer. It does not block.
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
