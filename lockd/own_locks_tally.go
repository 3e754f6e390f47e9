// The tallies of the processes that have many locks: see table.Tally.

package lockd

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/memory"
)

// processTally holds the locks that one process has requested.
type processTally struct {
	table.Tally
	charge memory.Charge
}

// tallies has a tally for each process with many locks that has made a request in a crowd. A lock
// enters it at the next such request, so a grant from the cache stays cheap. It is guarded by
// core.mu.
type tallies struct {
	memory    *memory.Ledger
	byProcess map[uint32]*processTally
	missing   locksByProcess  // the held locks of these processes that their tallies may lack
	ended     []*processTally // their processes have ended, and heirs keep some of the locks
}

// addLock notes that a lock is held for its process.
func (t *tallies) addLock(l *Lock) {
	if t.byProcess[l.tgid] != nil {
		t.missing.add(l.tgid, l)
	}
}

// dropLock notes that a lock has left the table.
func (t *tallies) dropLock(l *Lock) {
	if y := t.byProcess[l.tgid]; y != nil {
		t.missing.drop(l.tgid, l)
		t.updateCharge(y)
		if y.Size()+t.missing[l.tgid].Len() == 0 {
			delete(t.byProcess, l.tgid)
		}
	}
}

// setProcess sets the process of a lock. If that of a held lock changes, the former one has usually
// ended, and a later process with its ID must not get its tally.
func (t *tallies) setProcess(l *Lock, process uint32) {
	if l.tgid == process || !l.t.Held() {
		l.tgid = process
		return
	}
	if y := t.byProcess[l.tgid]; y != nil {
		t.ended = append(t.ended, y)
		delete(t.byProcess, l.tgid)
		delete(t.missing, l.tgid)
	}
	l.tgid = process
	t.addLock(l)
}

// sweepEnded gives back the memory of the tallies whose processes have ended.
func (t *tallies) sweepEnded() {
	t.ended = slices.DeleteFunc(t.ended, func(y *processTally) bool {
		t.updateCharge(y)
		return y.Size() == 0
	})
}

func (t *tallies) updateCharge(y *processTally) {
	t.memory.Set(&y.charge, y.Size()*ownLockBytes)
}

// beginTally gives a process a tally if it has many locks, and returns it, or nil.
func (rp *reporter) beginTally(process, uid uint32) *processTally {
	t := &rp.tallies
	if t.byProcess[process] != nil || process == 0 {
		return t.byProcess[process]
	}
	locks := slices.Collect(rp.byRequester[process].All)
	for l := range rp.newestLocks {
		if l.tgid == process && l.t.Held() {
			locks = append(locks, l)
		}
	}
	if len(locks) <= fewRivals {
		return nil
	}
	t.byProcess[process] = &processTally{charge: memory.Charge{UID: uid}}
	for _, l := range locks {
		t.addLock(l)
	}
	return t.byProcess[process]
}

// updateTally adds the locks of a process to its tally, as long as that leaves the user as much
// memory as it takes. It returns the tally, or nil. The caller holds the mutex, which updateTally
// releases now and then.
func (h *Host) updateTally(process, uid uint32) *table.Tally {
	h.mu.AssertHeld()
	t, y := &h.reporter.tallies, h.reporter.beginTally(process, uid)
	count := 0
	for l := range t.missing[process].All { // a map may change while it is ranged over
		if t.byProcess[process] != y || h.memory.Check(y.charge.UID, (y.Size()+1)*ownLockBytes) != nil {
			break
		}
		if l.tgid == process && l.t.Held() && h.table.TallyOf(&l.t) == nil && !l.isEnding() {
			h.table.AddToTally(&y.Tally, &l.t)
			t.updateCharge(y)
		}
		if h.table.TallyOf(&l.t) == &y.Tally {
			t.missing.drop(process, l)
		}
		count++
		if count%ManyLocks == 0 {
			h.unlock()
			h.mu.Lock()
		}
	}
	h.collectTableOutput()
	if y = t.byProcess[process]; y == nil {
		return nil
	}
	return &y.Tally
}
