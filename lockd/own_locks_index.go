// The tallies of the processes that have many locks: see table.Tally.

package lockd

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/memory"
)

// chargedProcessIndex holds the locks that one process has requested.
type chargedProcessIndex struct {
	table.ProcessIndex
	charge memory.Charge
}

// processIndexSet has a tally for each process with many locks that has made a request in a crowd. A lock
// enters it at the next such request, so a grant from the cache stays cheap. It is guarded by
// core.mu.
type processIndexSet struct {
	memory        *memory.Ledger
	byProcess     map[uint32]*chargedProcessIndex
	unindexed     locksByProcess         // the held locks of these processes that their tallies may lack
	exitedIndexes []*chargedProcessIndex // their processes have ended, and heirs keep some of the locks
}

// addLock notes that a lock is held for its process.
func (t *processIndexSet) addLock(l *Lock) {
	if t.byProcess[l.tgid] != nil {
		t.unindexed.add(l.tgid, l)
	}
}

// dropLock notes that a lock has left the table.
func (t *processIndexSet) dropLock(l *Lock) {
	if y := t.byProcess[l.tgid]; y != nil {
		t.unindexed.drop(l.tgid, l)
		t.updateCharge(y)
		if y.Size()+t.unindexed[l.tgid].Len() == 0 {
			delete(t.byProcess, l.tgid)
		}
	}
}

// setProcess sets the process of a lock. If that of a held lock changes, the former one has usually
// ended, and a later process with its ID must not get its tally.
func (t *processIndexSet) setProcess(l *Lock, process uint32) {
	if l.tgid == process || !l.entry.IsHeld() {
		l.tgid = process
		return
	}
	if y := t.byProcess[l.tgid]; y != nil {
		t.exitedIndexes = append(t.exitedIndexes, y)
		delete(t.byProcess, l.tgid)
		delete(t.unindexed, l.tgid)
	}
	l.tgid = process
	t.addLock(l)
}

// sweepExited gives back the memory of the tallies whose processes have ended.
func (t *processIndexSet) sweepExited() {
	t.exitedIndexes = slices.DeleteFunc(t.exitedIndexes, func(y *chargedProcessIndex) bool {
		t.updateCharge(y)
		return y.Size() == 0
	})
}

func (t *processIndexSet) updateCharge(y *chargedProcessIndex) {
	t.memory.Set(&y.charge, y.Size()*ownLockBytes)
}

// ensureProcessIndex gives a process a tally if it has many locks, and returns it, or nil.
func (rp *reporter) ensureProcessIndex(process, uid uint32) *chargedProcessIndex {
	t := &rp.processIndexes
	if t.byProcess[process] != nil || process == 0 {
		return t.byProcess[process]
	}
	locks := slices.Collect(rp.byRequester[process].All)
	for l := range rp.newestLocks {
		if l.tgid == process && l.entry.IsHeld() {
			locks = append(locks, l)
		}
	}
	if len(locks) <= fewConflicts {
		return nil
	}
	t.byProcess[process] = &chargedProcessIndex{charge: memory.Charge{UID: uid}}
	for _, l := range locks {
		t.addLock(l)
	}
	return t.byProcess[process]
}

// updateProcessIndex adds the locks of a process to its tally, as long as that leaves the user as much
// memory as it takes. It returns the tally, or nil. The caller holds the mutex, which updateTally
// releases now and then.
func (h *Host) updateProcessIndex(process, uid uint32) *table.ProcessIndex {
	h.mu.AssertHeld()
	t, y := &h.reporter.processIndexes, h.reporter.ensureProcessIndex(process, uid)
	count := 0
	for l := range t.unindexed[process].All { // a map may change while it is ranged over
		if t.byProcess[process] != y || h.memory.Check(y.charge.UID, (y.Size()+1)*ownLockBytes) != nil {
			break
		}
		if l.tgid == process && l.entry.IsHeld() && h.table.ProcessIndexOf(&l.entry) == nil && !l.hasOutlivedDescriptor() {
			h.table.AddToProcessIndex(&y.ProcessIndex, &l.entry)
			t.updateCharge(y)
		}
		if h.table.ProcessIndexOf(&l.entry) == &y.ProcessIndex {
			t.unindexed.drop(process, l)
		}
		count++
		if count%CrowdSize == 0 {
			h.unlock()
			h.mu.Lock()
		}
	}
	h.collectTableOutput()
	if y = t.byProcess[process]; y == nil {
		return nil
	}
	return &y.ProcessIndex
}
