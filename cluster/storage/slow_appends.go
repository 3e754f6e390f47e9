package storage

import (
	"sync"
	"time"
)

const (
	// SlowAppend is how long an append to the log, with its sync, must take for the disk to count
	// as slow. A healthy disk needs milliseconds, and locks are at risk from about twice this time.
	SlowAppend = 500 * time.Millisecond
	// slowPeriod is how long the disk counts as slow after such an append. It keeps a disk that
	// stalls now and then from flooding the daemon's log and the gossip.
	slowPeriod = time.Minute
)

// appendWatch times the appends to the log, and decides whether the disk is slow. An append that
// hangs counts as soon as it has taken SlowAppend.
type appendWatch struct {
	onChange func() // called when the result of isSlow changes; may be nil, and must not block

	mu        sync.Mutex
	startedAt time.Time // start of the append in progress; zero if there is none
	slowUntil time.Time
	wasSlow   bool // as of the last review
	// timer calls review. It is not stopped when an append ends, so that a busy log sets it only
	// once per SlowAppend. It is nil while no review is due.
	timer *time.Timer
}

// begin records the start of an append. Appends must not overlap.
func (w *appendWatch) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startedAt = time.Now()
	if w.timer == nil {
		w.timer = time.AfterFunc(SlowAppend, w.review)
	}
}

func (w *appendWatch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noteSlowAppend(time.Now())
	w.startedAt = time.Time{}
}

// noteSlowAppend extends slowUntil if the append in progress is slow. The caller must hold w.mu.
func (w *appendWatch) noteSlowAppend(now time.Time) {
	if !w.startedAt.IsZero() && now.Sub(w.startedAt) >= SlowAppend {
		w.slowUntil = now.Add(slowPeriod)
	}
}

// review decides whether the disk is slow, and sets the timer for when that can change next.
func (w *appendWatch) review() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.noteSlowAppend(now)
	isSlow := now.Before(w.slowUntil)
	if isSlow != w.wasSlow && w.onChange != nil {
		w.onChange()
	}
	w.wasSlow = isSlow

	switch {
	case isSlow:
		w.timer.Reset(w.slowUntil.Sub(now))
	case !w.startedAt.IsZero():
		w.timer.Reset(SlowAppend - now.Sub(w.startedAt))
	default:
		w.timer = nil
	}
}

func (w *appendWatch) isSlow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.wasSlow
}

// IsSlow reports whether an append to the log has taken SlowAppend or longer in the last minute.
func (d *Directory) IsSlow() bool { return d.Log.appends.isSlow() }
