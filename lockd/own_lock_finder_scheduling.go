// This file schedules the searches for a request's own locks. A thousand concurrent searches would
// starve other users, and session renewal, of the mutex and the CPU. Each user may therefore run
// only one short and one long search in a crowd at a time:
//
//	few conflicts ─────────────────► short search ──► done
//	a crowd ──► wait for short turn ──┘      └─ many candidates ──► wait for long turn ──► done
//
// A request waits for its turns for at most Config.TryLockTimeout. After that it is queued anyway,
// so that a signal, a timeout or a reload can end it, and its own locks are found in the
// background.

package lockd

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/pace"
	"github.com/lockfs/lockfs/lockd/queue"
)

// find returns the locks that conflict with l's request but belong to the requesting process. Call
// it before adding the request to the table. If the result is incomplete, call startSearch once the
// request is queued.
//
// Each user's expensive searches run one at a time, so find may have to wait. It may also release
// the mutex temporarily.
func (f *ownLockFinder) find(c *Call, l *Lock, mode queue.Mode) (own table.OwnLocks, isComplete bool) {
	if l.entry.PID == 0 || !f.table.DependsOnOwners(&l.entry, mode) {
		return own, true
	}

	short := func() { own, isComplete = f.collectOwnLocks(c, l, mode, fewConflicts) }
	began := time.Now()
	wait := func(free <-chan struct{}) bool {
		awaitTurn := awaitTurnUntil(time.After(f.cfg.TryLockTimeout - time.Since(began)))
		return awaitTurn(free)
	}

	w := l.wait
	count := f.table.PotentialConflictCount(&l.entry, mode)
	needsTurn := count >= CrowdSize || (count > fewConflicts && f.longTurns.IsTaken(l.entry.UID))
	if needsTurn {
		f.runInTurn(c, l, &f.shortTurns, wait, short)
	} else {
		short()
	}
	if isComplete || l.wait != w {
		return own, true
	}

	f.runInTurn(c, l, &f.longTurns, wait, func() { own, isComplete = f.collectOwnLocks(c, l, mode, math.MaxInt) })
	return own, isComplete
}

// startSearch starts a background search for the conflicting locks that belong to a waiting
// request's process. The result is passed to the table. If a search for this request is already
// running, another one follows when it finishes.
func (f *ownLockFinder) startSearch(l *Lock) {
	w := l.wait
	if w == nil || w.isKeyPaused || f.phase == phaseClosed || l.entry.PID == 0 {
		return
	}
	w.search.needsAnotherSearch = true
	if w.search.stop != nil {
		return
	}

	w.search.stop = make(chan struct{})
	wait := awaitTurnUntil(w.search.stop)
	isWaiting := func() bool { return l.wait == w && l.entry.IsWaiting() && f.phase != phaseClosed }
	search := func(maxRivals int) {
		w.search.needsAnotherSearch = false
		if !isWaiting() {
			return
		}
		own, isComplete := f.collectOwnLocks(nil, l, l.entry.Wanted, maxRivals)
		w.search.needsAnotherSearch = w.search.needsAnotherSearch || !isComplete
		if isComplete && isWaiting() {
			f.table.SetOwnLocks(&l.entry, own)
			f.host.collectTableOutput()
			f.host.scheduleSharedOvertake(l)
		}
		w.search.needsLongSearch = !isComplete
	}

	f.goroutines.Go(func() {
		f.mu.Lock()
		defer f.host.unlock()
		for w.search.needsAnotherSearch && isWaiting() {
			if w.search.needsLongSearch {
				f.runInTurn(nil, l, &f.longTurns, wait, func() { search(math.MaxInt) })
			} else { // take a turn, because a reload starts a search for every request
				f.runInTurn(nil, l, &f.shortTurns, wait, func() { search(fewConflicts) })
			}
		}
		w.search.stop = nil
	})
}

// searchAsDetachedHeir searches again for the locks that a waiting request's process has inherited.
// It is called when the request's report shows that the process has inherited locks in a crowd.
// Such a process may be a detached heir. The first, cheaper search can miss a detached heir's
// descriptors if they were moved to other numbers.
//
// Only the first call for each request has any effect.
func (f *ownLockFinder) searchAsDetachedHeir(l *Lock) {
	if w := l.wait; w != nil && !w.search.isDetached {
		w.search.isDetached = true
		f.startSearch(l)
	}
}

// searchAgainAfter is how long searchAgainAfterGrant waits before it searches for a process's locks
// again. The delay lets one search cover several grants to that process.
const searchAgainAfter = 50 * time.Millisecond

// searchAgainAfterGrant keeps a newly granted lock from blocking other requests of the same
// process.
//
// Each waiting request has a list of the locks that belong to its process. If the process has more
// than maxOwnWaits waiting requests, these lists are truncated and may omit the new lock. The
// requests could then wait for it forever, so searchAgainAfterGrant schedules a rebuild of their
// lists.
func (f *ownLockFinder) searchAgainAfterGrant(process uint32) {
	if isDue, hasCutLists := f.waiting.truncatedLists[process]; isDue || !hasCutLists {
		return
	}
	f.waiting.truncatedLists[process] = true
	f.runAfter(searchAgainAfter, func() {
		f.mu.Lock()
		defer f.host.unlock()
		for l := range f.waiting.byProcess[process].All {
			f.waiting.truncatedLists[process] = false
			f.startSearch(l)
		}
	})
}

// runInTurn calls the search function as soon as it is the turn of l's user. The mutex is released
// while waiting, and held again during the search. The wait function does the waiting, and may give
// up. The search is skipped in that case, and also if l's request has finished in the meantime.
func (f *ownLockFinder) runInTurn(c *Call, l *Lock, turns *pace.Turns, wait pace.WaitFunc, search func()) {
	w, uid := l.wait, l.entry.UID
	f.host.unlock()
	c.ParkOnce()
	turn := turns.Enter(uid, wait)
	f.mu.Lock()
	if turn == nil {
		return
	}
	if l.wait == w {
		search()
	}
	turn.Leave(f.isPacingAllowed())
}

// awaitTurnUntil returns a pace.WaitFunc that gives up when the given channel is closed or delivers
// a value.
func awaitTurnUntil[T any](end <-chan T) pace.WaitFunc {
	return func(free <-chan struct{}) bool {
		select {
		case <-free:
			return true
		case <-end:
			return false
		}
	}
}
