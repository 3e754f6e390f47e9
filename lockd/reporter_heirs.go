// This file finds the heir of a lock whose process has exited: another process, usually a child,
// that still has the descriptor. Listings must show the heir, because that is the process to kill
// to free the lock.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/process"
)

// heirInterval is how often the host checks whether the processes with reported locks are still
// alive.
const heirInterval = 2 * time.Second

// maxHeirs limits how many searches for an heir one periodic check makes, because each search takes
// milliseconds. The remaining locks are handled by later checks.
const maxHeirs = 16

// watchHeirs calls reportHeirs periodically. It has its own goroutine because a search can read
// millions of descriptors, and must not delay other reports.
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
			rp.processLocks.sweepExited()
			rp.mu.Unlock()
		}
	}
}

// reportHeirs updates the reports of locks whose processes have exited. For each such lock, it
// looks for an heir, and sends a new report that names the heir as the holder.
func (rp *reporter) reportHeirs() {
	locks := rp.locksOfExitedProcesses()
	for l, x := range locks {
		if !x.hadExited { // wait one interval: the lock is probably about to be released
			continue
		}
		heir := rp.processes().FindHeir(x.descriptor, rp.otherFiles(x.descriptor))
		rp.mu.Lock()
		if l.reportID == x.reportID {
			rp.processLocks.forgetRequester(l) // even without an heir, to avoid searching again
			if heir != 0 {
				rp.processLocks.indexByProcess(l, heir, 0)
				rp.reportAgain(l)
			}
		}
		rp.host.unlock()
	}
	rp.exitedProcessLocks = locks
}

// exitedProcessLock describes a reported lock whose process has exited.
type exitedProcessLock struct {
	reportID   uint64
	descriptor process.Descriptor
	hadExited  bool // the process had already exited at the previous check
}

// locksOfExitedProcesses returns up to maxHeirs reported locks whose processes have exited.
func (rp *reporter) locksOfExitedProcesses() map[*Lock]exitedProcessLock {
	rp.mu.Lock()
	pids := rp.processLocks.requesters()
	rp.mu.Unlock()

	var found map[*Lock]exitedProcessLock
	for _, pid := range pids {
		if pid == 0 || len(found) >= maxHeirs || rp.processes().Tgid(pid) != 0 {
			continue
		}
		rp.mu.Lock()
		for l := range rp.processLocks.requestedBy(pid).All {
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

// otherFiles returns the descriptors other than d that are open on d's inode, whether or not they
// hold a lock.
func (rp *reporter) otherFiles(d process.Descriptor) (others []process.Descriptor) {
	for _, x := range rp.mounts.openFiles(d.File) {
		if x.Opened != d.Opened || x.Opener != d.FallbackThread {
			others = append(others, x)
		}
	}
	return others
}
