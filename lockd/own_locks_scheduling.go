// When a request looks for its own locks. A thousand searches at once would make other users, and
// the renewal of the session, wait for the mutex and the processors. So each user has two turns:
//
//	few rivals ────────────────────► short search ──► done
//	a crowd ──► turn for short ones ──┘      └─ many candidates ──► turn for long ones ──► done
//
// A request waits for its turns only for Config.TryTimeout. Then it enters its queue, where a
// signal, its time limit or a hand-over can end it, and gets its own locks later.

package lockd

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/pace"
	"github.com/lockfs/lockfs/lockd/queue"
)

// searchTurns are the turns of the searches for own locks.
type searchTurns struct{ short, long pace.Turns }

// findOwnLocks is lookUpOwnLocks for a request that is not in the table yet. If the result is not
// complete, the caller calls searchOwnLocks once the request waits.
func (h *Host) findOwnLocks(c *Call, l *Lock, mode queue.Mode) (own table.OwnLocks, isComplete bool) {
	if l.entry.PID == 0 || !h.table.DependsOnOwners(&l.entry, mode) {
		return own, true
	}
	short := func() { own, isComplete = h.collectOwnLocks(c, l, mode, fewConflicts) }
	began := time.Now()
	wait := func(free <-chan struct{}) bool {
		return awaitTurnUntil(time.After(h.cfg.TryLockTimeout - time.Since(began)))(free)
	}
	w, count := l.wait, h.table.PotentialConflictCount(&l.entry, mode)
	if count >= CrowdSize || count > fewConflicts && h.searchTurns.long.IsTaken(l.entry.UID) {
		h.runInTurn(c, l, &h.searchTurns.short, wait, short)
	} else {
		short()
	}
	if isComplete || l.wait != w {
		return own, true
	}
	h.runInTurn(c, l, &h.searchTurns.long, wait, func() { own, isComplete = h.collectOwnLocks(c, l, mode, math.MaxInt) })
	return own, isComplete
}

// startOwnLockSearch starts a goroutine that searches the locks of the same process where a request
// waits.
func (h *Host) startOwnLockSearch(l *Lock) {
	w := l.wait
	if w == nil || h.phase == phaseClosed || l.entry.PID == 0 {
		return
	}
	w.needsAnotherSearch = true
	if w.stopSearch != nil {
		return
	}
	w.stopSearch = make(chan struct{})
	wait := awaitTurnUntil(w.stopSearch)
	isWaiting := func() bool { return l.wait == w && l.entry.IsWaiting() && h.phase != phaseClosed }
	search := func(maxRivals int) {
		w.needsAnotherSearch = false
		if !isWaiting() {
			return
		}
		own, isComplete := h.collectOwnLocks(nil, l, l.entry.Wanted, maxRivals)
		w.needsAnotherSearch = w.needsAnotherSearch || !isComplete
		if isComplete && isWaiting() {
			h.table.SetOwnLocks(&l.entry, own)
			h.collectTableOutput()
		}
		w.needsLongSearch = !isComplete
	}
	h.goroutines.Go(func() {
		h.mu.Lock()
		defer h.unlock()
		for w.needsAnotherSearch && isWaiting() {
			if w.needsLongSearch {
				h.runInTurn(nil, l, &h.searchTurns.long, wait, func() { search(math.MaxInt) })
			} else { // in turn, since a take-over begins a search for each request
				h.runInTurn(nil, l, &h.searchTurns.short, wait, func() { search(fewConflicts) })
			}
		}
		w.stopSearch = nil
	})
}

// searchAsDetachedHeir repeats the search of a request once, after its report has found inherited
// locks in a crowd. The first search was cheaper, and has missed descriptors with new numbers.
func (h *Host) searchAsDetachedHeir(l *Lock) {
	if w := l.wait; w != nil && !w.isDetached {
		w.isDetached = true
		h.startOwnLockSearch(l)
	}
}

// searchAgainAfter is the time in which the grants to one process share their searches.
const searchAgainAfter = 50 * time.Millisecond

// searchAgainAfterGrant repeats the searches of a process whose requests do not all list each
// other. The lock that it was granted would otherwise block some of them for ever.
func (h *Host) searchAgainAfterGrant(process uint32) {
	if isDue, hasCutLists := h.waiting.truncatedLists[process]; isDue || !hasCutLists {
		return
	}
	h.waiting.truncatedLists[process] = true
	h.runAfter(searchAgainAfter, func() {
		h.mu.Lock()
		defer h.unlock()
		for l := range h.waiting.byProcess[process].All {
			h.waiting.truncatedLists[process] = false
			h.startOwnLockSearch(l)
		}
	})
}

// runInTurn waits for the turn of a request's user, without the mutex, and then calls search. It
// does not if wait has given up, or if the request has ended meanwhile.
func (h *Host) runInTurn(c *Call, l *Lock, turns *pace.Turns, wait pace.WaitFunc, search func()) {
	w, uid := l.wait, l.entry.UID
	h.unlock()
	c.ParkOnce()
	turn := turns.Enter(uid, wait)
	h.mu.Lock()
	if turn == nil {
		return
	}
	if l.wait == w {
		search()
	}
	turn.Leave(h.isPacingAllowed())
}

// awaitTurnUntil returns a wait that gives up when a channel is ready.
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
