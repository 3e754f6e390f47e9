package dirflock

import (
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
)

// Reading /proc/locks briefly stalls every file lock on the machine, so the checks become rarer
// while no directory is opened.
const (
	firstCheckDelay = time.Second
	maxCheckDelay   = time.Minute
)

// A waiterLog logs each process that waits for a lock that the helper will never let it have.
type waiterLog struct {
	options        Options
	isBlocked      func(ino uint64) bool
	hasDirectories func() bool

	mu        sync.Mutex
	timer     *time.Timer   // calls check; nil if no check is due
	delay     time.Duration // of timer
	logged    map[flock]bool
	isStopped bool
}

// checkSoon makes sure that a check follows within firstCheckDelay.
func (w *waiterLog) checkSoon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer == nil || w.delay > firstCheckDelay {
		w.schedule(firstCheckDelay)
	}
}

func (w *waiterLog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isStopped = true
	if w.timer != nil {
		w.timer.Stop()
	}
}

// schedule needs mu.
func (w *waiterLog) schedule(delay time.Duration) {
	if w.timer != nil {
		w.timer.Stop()
	}
	if !w.isStopped {
		w.delay = delay
		w.timer = time.AfterFunc(delay, w.check)
	}
}

func (w *waiterLog) check() {
	if !w.scheduleNextCheck() {
		return
	}
	for _, l := range w.findNewWaiters(readFlocks(w.options.Dev)) {
		w.options.Logger.Warn("a process is waiting for flock(2) on a directory, which is never granted because it would not exclude other hosts; "+
			"use lockfs run DIR, or lock a file",
			"mountpoint", w.options.MountPoint, "directory", w.options.PathOf(l.ino), "pid", l.pid, "command", process.Comm(uint32(l.pid)))
	}
}

// scheduleNextCheck returns false if no directory is open, so that nobody can be waiting.
func (w *waiterLog) scheduleNextCheck() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.hasDirectories() {
		w.timer = nil
		return false
	}
	w.schedule(min(2*w.delay, maxCheckDelay))
	return true
}

// findNewWaiters returns the requests that the previous check did not see.
func (w *waiterLog) findNewWaiters(flocks []flock) []flock {
	w.mu.Lock()
	defer w.mu.Unlock()
	var found []flock
	waiters := make(map[flock]bool)
	for _, l := range flocks {
		if !l.isWaiting || !w.isBlocked(l.ino) {
			continue
		}
		if !w.logged[l] && !waiters[l] {
			found = append(found, l)
		}
		waiters[l] = true
	}
	w.logged = waiters
	return found
}
