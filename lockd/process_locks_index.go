// This file maintains an index for each process that holds many locks, so that its requests need
// not scan them all. See table.ProcessIndex.

package lockd

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/memory"
)

// chargedProcessIndex is an index of one process's locks, together with the client memory charged
// for that index.
type chargedProcessIndex struct {
	table.ProcessIndex
	charge memory.Charge
}

// processIndexSet holds an index for each process that needs to find its own locks quickly within a
// crowd. An index is created or updated only when a request from its process conflicts with a
// crowd. Updating it on every grant would slow down grants from the cache. The set is guarded by
// core.mu.
type processIndexSet struct {
	memory        *memory.Ledger
	byProcess     map[uint32]*chargedProcessIndex
	unindexed     locksByProcess         // these processes' held locks that are not indexed yet
	exitedIndexes []*chargedProcessIndex // the process has exited, but heirs hold some of its locks
}

// addLock notes that the held lock l must later be added to the index of its process's locks. It
// does nothing if the process has no such index.
func (t *processIndexSet) addLock(l *Lock) {
	if t.byProcess[l.tgid] != nil {
		t.unindexed.add(l.tgid, l)
	}
}

// dropLock is called after l has left the table. If l's process has an index of its locks, dropLock
// updates the memory charged for the index, and discards the index once it is empty.
func (t *processIndexSet) dropLock(l *Lock) {
	if y := t.byProcess[l.tgid]; y != nil {
		t.unindexed.drop(l.tgid, l)
		t.updateCharge(y)
		if y.Size()+t.unindexed[l.tgid].Len() == 0 {
			delete(t.byProcess, l.tgid)
		}
	}
}

// setProcess assigns l to the given process. When a held lock is reassigned, its previous process
// has usually exited and left the descriptor to an heir. Any index of the previous process's locks
// is moved to t.exitedIndexes, so that a new process with the same PID does not get it.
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

// sweepExited shrinks the memory charges for the indexes in t.exitedIndexes, and discards the empty
// indexes. An index outlives its process for as long as heirs hold some of the locks in it.
func (t *processIndexSet) sweepExited() {
	t.exitedIndexes = slices.DeleteFunc(t.exitedIndexes, func(y *chargedProcessIndex) bool {
		t.updateCharge(y)
		return y.Size() == 0
	})
}

func (t *processIndexSet) updateCharge(y *chargedProcessIndex) {
	t.memory.Set(&y.charge, y.Size()*ownLockBytes)
}

// ensureProcessIndex returns the index of a process's locks, creating it if necessary. It returns
// nil if the process has no index and holds too few locks to need one (see fewConflicts).
func (pl *processLocks) ensureProcessIndex(process, uid uint32) *chargedProcessIndex {
	t := &pl.processIndexes
	if t.byProcess[process] != nil || process == 0 {
		return t.byProcess[process]
	}

	locks := slices.Collect(pl.byRequester[process].All)
	for l := range pl.reports.newestLocks {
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

// updateProcessIndex creates or updates the index of a process's locks, and returns it. It returns
// nil if the process does not need an index. The index may be incomplete if the user is short of
// client memory.
//
// The caller must hold the mutex, which is released between batches.
func (pl *processLocks) updateProcessIndex(process, uid uint32) *table.ProcessIndex {
	pl.mu.AssertHeld()
	t := &pl.processIndexes
	y := pl.ensureProcessIndex(process, uid)
	count := 0
	for l := range t.unindexed[process].All { // safe even though the map may change between batches
		if t.byProcess[process] != y || pl.memory.Check(y.charge.UID, (y.Size()+1)*ownLockBytes) != nil {
			break
		}
		isHeldByProcess := l.tgid == process && l.entry.IsHeld()
		if isHeldByProcess && pl.table.ProcessIndexOf(&l.entry) == nil && !l.hasOutlivedDescriptor() {
			pl.table.AddToProcessIndex(&y.ProcessIndex, &l.entry)
			t.updateCharge(y)
		}
		if pl.table.ProcessIndexOf(&l.entry) == &y.ProcessIndex {
			t.unindexed.drop(process, l)
		}
		count++
		if count%CrowdSize == 0 {
			pl.host.unlock()
			pl.mu.Lock()
		}
	}

	pl.host.collectTableOutput()
	if y = t.byProcess[process]; y == nil {
		return nil
	}
	return &y.ProcessIndex
}
