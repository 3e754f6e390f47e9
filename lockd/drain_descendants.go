// This file finds out whether a caller is a holder or the descendant of one. A drain serves those,
// because a job could not finish without the locks that its steps take.

package lockd

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// belongsToHolder reports whether the caller or one of its ancestors holds a lock other than the
// requested one. It releases the mutex to read /proc. If the result is true, that lock is still held
// on return, so the drain cannot have been complete in between.
func (d *drain) belongsToHolder(c *Call, requested *Lock) bool {
	d.mu.AssertHeld()
	if c.PID == 0 {
		return false
	}

	d.host.unlock()
	c.ParkOnce()
	caller := d.processes().Owner(c.PID, process.File{})
	lineage := caller.Lineage()
	var files []process.File
	for file := range caller.Files() {
		files = append(files, file)
	}
	d.mu.Lock()

	counts := func(l *Lock) bool {
		// A server that always has some lock of a package would otherwise never be drained.
		isOwnPackageLock := l.tgid == caller.Process() && l.isOfPackage()
		return l != requested && !isOwnPackageLock && d.makesHolder(l)
	}
	if d.isHeldByAny(lineage, counts) {
		return true
	}
	return d.isInherited(caller, files, counts)
}

// makesHolder reports whether the processes that have l count as holders.
func (d *drain) makesHolder(l *Lock) bool {
	if l.Mode() <= queue.NL || !l.isHeldByProgram() {
		return false
	}
	if !l.entry.IsOutput {
		return true
	}
	// `exec 9>FILE` looks like output, but may be a job's lock. One that is granted during the drain
	// must not count, or any newcomer could get in that way.
	return l.entry.Since < d.startedAt && d.isAwaited(l)
}

// isHeldByAny reports whether one of the processes has exclusive byte ranges, or has requested or
// opened a lock that counts.
func (d *drain) isHeldByAny(pids []uint32, counts func(*Lock) bool) bool {
	for _, pid := range pids {
		if containsLock(d.processLocks.requestedBy(pid).All, counts) || containsLock(d.processLocks.openedBy(pid).All, counts) {
			return true
		}
	}
	for l := range d.processLocks.unreportedLocks() {
		isTheirs := slices.Contains(pids, l.tgid) || slices.Contains(pids, l.Opener)
		if isTheirs && counts(l) {
			return true
		}
	}
	for owner := range d.holders.AffectedRangeOwners() {
		if slices.Contains(pids, owner.PID) {
			return true
		}
	}
	return false
}

// containsLock looks only at the first CrowdSize locks, to bound the work for each refused request.
func containsLock(locks iter.Seq[*Lock], matches func(*Lock) bool) bool {
	seen := 0
	for l := range locks {
		if matches(l) {
			return true
		}
		seen++
		if seen == CrowdSize {
			break
		}
	}
	return false
}

// isInherited reports whether the caller has the descriptor of a lock that counts, as a child does
// whose parent has exited. It may release the mutex meanwhile.
func (d *drain) isInherited(caller Owner, files []process.File, counts func(*Lock) bool) bool {
	candidates := make(map[*Lock]process.Descriptor)
	for _, file := range files {
		for l := range d.processLocks.locksOn(file) {
			if len(candidates) < CrowdSize && counts(l) {
				candidates[l] = descriptorOf(&l.entry)
			}
		}
	}
	if len(candidates) == 0 {
		return false
	}

	d.host.unlock()
	var inherited []*Lock
	for l, descriptor := range candidates {
		if caller.Has(descriptor) {
			inherited = append(inherited, l)
		}
	}
	d.mu.Lock()
	return slices.ContainsFunc(inherited, counts)
}
