// Locks whose process has ended while another one, usually its child, still has the descriptor.
// Listings must name the process that has the lock, since that is the one to end.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/process"
)

// heirInterval is how often the host looks whether the processes with reported locks live.
const heirInterval = 2 * time.Second

// maxHeirs limits the search for heirs: each takes milliseconds. The next ones follow later.
const maxHeirs = 16

// watchHeirs is the goroutine that calls reportHeirs. A search can read millions of descriptors, so
// no report waits for it.
func (rp *reporter) watchHeirs() {
	ticker := time.NewTicker(heirInterval)
	defer ticker.Stop()
	for {
		select {
		case <-rp.stopped:
			return
		case <-ticker.C:
			rp.reportHeirs()
			rp.mu.Lock()
			rp.processIndexes.sweepExited()
			rp.mu.Unlock()
		}
	}
}

// reportHeirs finds the processes that have inherited reported locks, and has these locks reported
// again.
func (rp *reporter) reportHeirs() {
	locks := rp.locksOfExitedProcesses()
	for l, x := range locks {
		if !x.hadExited { // a lock of a process that has just ended is released in a moment
			continue
		}
		heir := rp.processes().FindHeir(x.descriptor, rp.otherFiles(x.descriptor))
		rp.mu.Lock()
		if l.reportID == x.reportID {
			rp.byRequester.drop(l.tgid, l) // so a lock without an heir is not searched for again
			if heir != 0 {
				rp.processIndexes.setProcess(l, heir)
				rp.byRequester.add(heir, l)
				rp.reportAgain(l)
			}
		}
		rp.unlock()
	}
	rp.exitedProcessLocks = locks
}

// exitedProcessLock is a reported lock whose process has ended.
type exitedProcessLock struct {
	reportID   uint64
	descriptor process.Descriptor
	hadExited  bool // the process had ended already at the previous check
}

// locksOfExitedProcesses returns some of the reported locks whose processes have ended.
func (rp *reporter) locksOfExitedProcesses() map[*Lock]exitedProcessLock {
	rp.mu.Lock()
	pids := make([]uint32, 0, len(rp.byRequester))
	for pid := range rp.byRequester {
		if pid != 0 {
			pids = append(pids, pid)
		}
	}
	rp.mu.Unlock()
	var found map[*Lock]exitedProcessLock
	for _, pid := range pids {
		if len(found) >= maxHeirs || rp.processes().Tgid(pid) != 0 {
			continue
		}
		rp.mu.Lock()
		for l := range rp.byRequester[pid].All {
			if l.entry.IsHeld() && l.reportID != 0 && len(found) < maxHeirs {
				if found == nil {
					found = make(map[*Lock]exitedProcessLock)
				}
				found[l] = exitedProcessLock{reportID: l.reportID, descriptor: descriptorOf(&l.entry), hadExited: rp.exitedProcessLocks[l].reportID == l.reportID}
			}
		}
		rp.mu.Unlock()
	}
	return found
}

// otherFiles returns all other open files of the inode of a descriptor, with and without locks.
func (rp *reporter) otherFiles(d process.Descriptor) (others []process.Descriptor) {
	for _, x := range rp.mounts.openFiles(d.File) {
		if x.Opened != d.Opened || x.Opener != d.FallbackThread {
			others = append(others, x)
		}
	}
	return others
}
