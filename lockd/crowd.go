// A single resource can have as many locks as the whole host. This file iterates over such a crowd
// without holding the mutex for long, and finds one process's locks in it.

package lockd

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
)

// CrowdSize is the minimum number of locks that counts as a crowd.
const CrowdSize = 1024

// IsCrowded reports whether a resource has a crowd: at least CrowdSize local locks, or that many
// reports, persistent locks, byte ranges or byte-range waits across the cluster. Each kind is
// counted separately.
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

// visitInBatches calls visit for each of the given locks, with the mutex held. It briefly unlocks
// the mutex after every CrowdSize locks, and skips any lock that is gone by the time its turn
// comes.
//
// The begin callback is called first, with the number of locks. That callback may run without the
// mutex.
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

// requester describes the process behind a request, in enough detail to find the locks that it
// holds or has inherited.
type requester struct {
	process           uint32
	files             []process.File      // its open files; see Owner.Files
	descriptors       []int               // number of descriptors for each of files
	hasMoreFiles      bool                // files was truncated
	crowdSize         int                 // a file with at least this many locks is crowded
	hasCrowd          bool                // one of files is crowded and will not be scanned in full
	isFullScanCharged bool                // its user has paid for a full scan of the crowded files
	comparisonDeficit int                 // cost of a full scan that the rate limit denied, or 0
	ancestors         []uint32            // set only if hasCrowd; see Owner.Lineage
	processIndex      *table.ProcessIndex // index of its locks; may be nil
}

// inspectLimits bounds the work that inspectRequester does for one process.
type inspectLimits struct {
	files        int    // maximum number of open files to read
	crowdSize    int    // a file with at least this many locks is crowded
	freeScanSize int    // a full scan of fewer locks than this is not charged
	uid          uint32 // user whose rate limit is charged for a full scan
}

// inspectRequester reads a process's open files, as a first step in finding the locks that it holds
// or has inherited. The caller must not hold the mutex.
//
// If a file has a crowd of locks, checking all of them is expensive. The result records whether
// that full scan should be done; see chargeForFullScan.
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

// locksOpenInProcess yields the held locks on the files that a process has open. If the full scan
// of crowds is being skipped (by.hasCrowd), a file with a crowd contributes only the reported locks
// of the process's ancestors.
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

// reportedLocksOf yields the reported locks that were requested or opened by any of the given
// processes. No lock is yielded twice.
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

// newestLocks yields the locks whose reports have not been sent yet, and which may therefore be
// missing from the reporter's per-process indexes.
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

// OwnerOf returns an [Owner] for the given thread's process. Use it to check whether that process
// has a particular descriptor open.
func (h *Host) OwnerOf(thread uint32) Owner { return h.processes().Owner(thread, process.File{}) }

// LikelyListeners narrows the search for the descriptors through which a process has locked ino. It
// returns the Lock.Listener of each candidate lock. The candidates are the reported locks of the
// process and its ancestors, plus all unreported locks, which may not be indexed by process yet.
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
