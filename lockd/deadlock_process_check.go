// A cycle of waits is a deadlock if no process can release one of its locks. That check reads all
// processes of the machine, so the checks take turns, and many waits share one.

package lockd

import (
	"maps"
	"slices"

	"github.com/lockfs/lockfs/lockd/process"
)

// isStuck reports whether no process can release one of the descriptors, according to canRelease.
// That function looks at all threads of some processes, and a thousand calls at once would leave no
// processor for the renewal of the lease. So the calls take turns, and each waits for only one of
// every other user. The caller does not hold the mutex.
func (d *deadlocks) isStuck(uid uint32, canRelease func([]process.Descriptor, process.Threads) bool, descriptors []process.Descriptor) bool {
	turn := d.userCheckTurns.Enter(uid, awaitTurnUntil(d.stopped))
	if turn == nil {
		return false
	}
	defer turn.Leave(true) // during a pause the next batch grows
	select {
	case d.processCheckTurn <- struct{}{}:
		defer func() { <-d.processCheckTurn }()
		return !canRelease(descriptors, d.threads)
	case <-d.stopped:
		return false
	}
}

// cycleBatch has the suspicions of a user that have waited for their turn together. If all their
// processes are stuck, as when a thousand readers convert to EX, one check serves them all.
type cycleBatch struct {
	descriptors map[uint64][]process.Descriptor // by suspicion

	isChecked, isStuck bool // guarded by deadlocks.processCheckTurn
}

// isCycleStuck is isStuck for the descriptors of a suspicion. It returns false if that has ended,
// and true without a check if isOld holds when its turn comes.
func (d *deadlocks) isCycleStuck(id uint64, part localPart, isOld func() bool) bool {
	d.mu.Lock()
	b := getOrCompute(d.nextBatches, part.uid, func() *cycleBatch { return &cycleBatch{descriptors: make(map[uint64][]process.Descriptor)} })
	b.descriptors[id] = part.descriptors
	d.mu.Unlock()
	return d.isStuck(part.uid, func(descriptors []process.Descriptor, threads process.Threads) bool {
		if !b.isChecked {
			b.isChecked, b.isStuck = true, d.checkNextBatch(part.uid)
		}
		return d.View().Suspicion(id) == nil || !b.isStuck && !isOld() && d.cfg.Processes.CanRelease(descriptors, threads)
	}, part.descriptors)
}

// checkNextBatch closes the batch of a user, and reports whether it has several suspicions and all
// are stuck.
func (d *deadlocks) checkNextBatch(uid uint32) bool {
	d.mu.Lock()
	b := d.nextBatches[uid]
	delete(d.nextBatches, uid)
	d.mu.Unlock()
	all := make(map[process.Descriptor]bool)
	for id, descriptors := range b.descriptors {
		if d.View().Suspicion(id) == nil {
			continue
		}
		for _, x := range descriptors {
			all[x] = true
		}
	}
	return len(b.descriptors) > 1 && !d.cfg.Processes.CanRelease(slices.Collect(maps.Keys(all)), d.threads)
}

// findFreeLinks returns state.Answer.FreeLinks for a part of a cycle that is not stuck. Its other
// locks may still be in a deadlock. It looks for heirs only if no opener can release its lock.
func (d *deadlocks) findFreeLinks(part localPart) (free uint64) {
	if len(part.links) == 1 {
		return 0 // there is no other
	}
	d.isStuck(part.uid, func(descriptors []process.Descriptor, threads process.Threads) bool {
		for i, link := range part.links {
			if d.cfg.Processes.OpenerCanRelease(descriptors[i:i+1], threads) {
				free |= 1 << link
			}
		}
		return free != 0
	}, part.descriptors)
	for i, link := range part.links {
		if free == 0 && !d.isStuck(part.uid, d.cfg.Processes.CanRelease, part.descriptors[i:i+1]) {
			free = 1 << link
		}
	}
	return free
}

// processCheck identifies the waits that share one check of the processes: those for one lock, or
// all of a process that has many.
type processCheck struct {
	lock    *Lock
	process uint32
}

// isProcessCheckDue reports whether it is time to check which processes can release a lock. If so,
// it notes that the caller does it. The caller holds the mutex.
func (d *deadlocks) isProcessCheckDue(check processCheck) bool {
	if d.recentChecks[check] {
		return false
	}
	d.recentChecks[check] = true
	d.runAfter(suspicionTick*9/10, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.recentChecks, check)
	})
	return true
}
