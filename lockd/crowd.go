// A resource can have as many locks as the host. This file keeps such a crowd from holding the
// mutex, and finds the locks of one process in it.

package lockd

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
)

// CrowdSize is the number of locks from which on they are a crowd.
const CrowdSize = 1024

// IsCrowded reports whether a resource has many locks or requests of one kind, on any host.
func (h *Host) IsCrowded(ino uint64) bool {
	h.mu.Lock()
	count := h.table.LockCount(ino)
	h.mu.Unlock()
	v := h.View()
	return count >= CrowdSize || hasMany(v.Reports(ino)) || hasMany(v.PersistentLocks(ino)) ||
		hasMany(v.Ranges(ino)) || hasMany(v.RangeWaits(ino))
}

func hasMany[T any](locks iter.Seq[T]) bool {
	count := 0
	for range locks {
		count++
		if count == CrowdSize {
			return true
		}
	}
	return false
}

// visitInBatches calls begin with the number of some locks of the table, and then visit for each of
// them, under the mutex. In a crowd it releases the mutex now and then, and leaves out the locks
// that have ended meanwhile.
func (h *Host) visitInBatches(locks iter.Seq[*table.Lock], begin func(count int), visit func(*table.Lock)) {
	h.lockAndUpdateTime()
	defer h.unlock()
	list := slices.Collect(locks)
	if len(list) < CrowdSize {
		begin(len(list))
	} else {
		h.unlock()
		begin(len(list))
		h.mu.Lock()
	}
	for i, t := range list {
		if i > 0 && i%CrowdSize == 0 {
			h.unlock()
			h.mu.Lock()
		}
		if t.IsHeld() || t.IsWaiting() {
			visit(t)
		}
	}
}

// requester is the process that makes a request.
type requester struct {
	process           uint32
	files             []process.File      // see Owner.Files
	descriptors       []int               // their number for each file
	hasMoreFiles      bool                // files is not complete
	crowdSize         int                 // the number of locks from which a file has a crowd
	hasCrowd          bool                // on one of the files, and it is not looked at as a whole
	isFullScanCharged bool                // for a look at the whole crowds
	comparisonDeficit int                 // the comparisons with its crowds, if the allowance was too small
	ancestors         []uint32            // see Owner.Lineage; nil without a crowd
	processIndex      *table.ProcessIndex // of its request; may be nil
}

// inspectLimits bound the look at a process.
type inspectLimits struct {
	files        int    // the most that are read
	crowdSize    int    // see requester
	freeScanSize int    // a look at a whole crowd is free below this number of locks
	uid          uint32 // whose allowance pays for a look at a whole crowd
}

// inspectRequester reads what is needed to find the locks of a process.
func (rp *reporter) inspectRequester(owner Owner, limits inspectLimits) *requester {
	rp.mu.AssertNotHeld()
	by := &requester{process: owner.Process(), crowdSize: limits.crowdSize}
	for file, count := range owner.Files() {
		by.hasMoreFiles = len(by.files) == limits.files
		if by.hasMoreFiles {
			return by
		}
		by.files, by.descriptors = append(by.files, file), append(by.descriptors, count)
	}
	rp.mu.Lock()
	by.hasCrowd = slices.ContainsFunc(by.files, func(file process.File) bool { return rp.lockCountOn(file) >= by.crowdSize })
	rp.mu.Unlock()
	if !by.hasCrowd {
		return by
	}
	lineage := owner.Lineage()
	by.hasCrowd = !rp.chargeForFullScan(by, lineage, limits)
	if by.hasCrowd {
		by.ancestors = slices.DeleteFunc(lineage, func(pid uint32) bool { return pid == by.process })
	} else {
		by.isFullScanCharged = true
		owner.CompareWithAll()
	}
	return by
}

func (rp *reporter) lockCountOn(file process.File) int {
	return rp.table.HeldCount(file.Ino) + rp.byOtherFile[file].Len()
}

// locksOpenInProcess returns the held locks whose descriptors are open on the files of a process. Of a crowd it
// returns only the reported locks of the process's ancestors.
func (rp *reporter) locksOpenInProcess(by *requester) iter.Seq[*Lock] {
	rp.mu.AssertHeld()
	return func(yield func(*Lock) bool) {
		crowded := make(map[process.File]bool)
		for _, file := range by.files {
			if by.hasCrowd && rp.lockCountOn(file) >= by.crowdSize {
				crowded[file] = true
				continue
			}
			for l := range rp.locksOpenOnFile(file) {
				if !yield(l) {
					return
				}
			}
		}
		for l := range rp.reportedLocksOf(by.ancestors) {
			if crowded[l.File] && !yield(l) {
				return
			}
		}
	}
}

// reportedLocksOf returns the reported locks that some processes have requested or opened, each once.
func (rp *reporter) reportedLocksOf(pids []uint32) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		for _, pid := range pids {
			for l := range rp.byRequester[pid].All {
				if !yield(l) {
					return
				}
			}
			for l := range rp.byOpener[pid].All {
				if !slices.Contains(pids, l.tgid) && !yield(l) {
					return
				}
			}
		}
	}
}

// newestLocks yields the locks that may be missing in the indexes of reported locks.
func (rp *reporter) newestLocks(yield func(*Lock) bool) {
	for l := rp.locks.First(); l != nil; l = l.links.Next() {
		if !yield(l) {
			return
		}
	}
	for i := range rp.unsent {
		if l := rp.unsent[i].lock; l != nil && !yield(l) {
			return
		}
	}
}

// OwnerOf returns the Owner for the process of a thread.
func (h *Host) OwnerOf(thread uint32) Owner { return h.processes().Owner(thread, process.File{}) }

// LikelyListeners returns the listeners of those held locks of a resource that a process is likely
// to have: the locks of its lineage, and the newest ones.
func (h *Host) LikelyListeners(owner Owner, ino uint64) map[notice.Listener]struct{} {
	lineage, listeners := owner.Lineage(), make(map[notice.Listener]struct{})
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, locks := range [...]iter.Seq[*Lock]{h.reporter.reportedLocksOf(lineage), h.reporter.newestLocks} {
		for l := range locks {
			if l.entry.Ino == ino && l.Listener != nil {
				listeners[l.Listener] = struct{}{}
			}
		}
	}
	return listeners
}
