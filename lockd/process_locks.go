// This file finds the held locks of a process, even in a crowd.

package lockd

import (
	"iter"
	"maps"
	"slices"

	"golang.org/x/time/rate"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/process"
)

// processLocksHost is what processLocks needs from the Host.
type processLocksHost interface {
	unlock()
	collectTableOutput()
}

// newLockSource yields the held locks that are too new to be in a processLocks.
type newLockSource interface {
	newestLocks(yield func(*Lock) bool)
}

// processLocks indexes held locks by their processes, and by the files that their descriptors are
// open on. A lock is added only when it is reported, so that a short-lived one costs nothing. The
// methods need core.mu unless noted.
type processLocks struct {
	*core
	host    processLocksHost
	table   *table.Table
	reports newLockSource

	byRequester locksByProcess // by the process that requested the lock
	byOpener    locksByProcess // by the process that opened the descriptor, if different
	// byOtherFile indexes locks by the file that their descriptor is open on, if that file is not
	// the resource itself. Examples are an alias and a directory's .lock file.
	byOtherFile locksByFile
	devices     map[uint64]bool // the devices of their open files

	processIndexes     processIndexSet
	comparisonLimiters map[uint32]*rate.Limiter // by user; see chargeForFullScan
}

func newProcessLocks(c *core, host processLocksHost, t *table.Table, reports newLockSource) processLocks {
	return processLocks{
		core:    c,
		host:    host,
		table:   t,
		reports: reports,

		byRequester: make(locksByProcess),
		byOpener:    make(locksByProcess),
		byOtherFile: make(locksByFile),
		devices:     make(map[uint64]bool),

		processIndexes: processIndexSet{
			memory:    c.memory,
			byProcess: make(map[uint32]*chargedProcessIndex),
			unindexed: make(locksByProcess),
		},
		comparisonLimiters: make(map[uint32]*rate.Limiter),
	}
}

// noteGrant must be called for each grant of l.
func (pl *processLocks) noteGrant(l *Lock) { pl.processIndexes.addLock(l) }

// setProcess records which process is requesting l.
func (pl *processLocks) setProcess(l *Lock, process uint32) { pl.processIndexes.setProcess(l, process) }

// indexByProcess indexes a reported lock under the process that requested it, and under the one
// that opened its descriptor. The opener is 0 if it is unknown.
func (pl *processLocks) indexByProcess(l *Lock, requester, opener uint32) {
	pl.byRequester.drop(l.tgid, l)
	pl.setProcess(l, requester)
	pl.byRequester.add(requester, l)
	if opener != 0 && opener != requester {
		l.ensureRare().opener = opener
		pl.byOpener.add(opener, l)
	}
}

// forgetRequester stops indexing l under its process, which has exited.
func (pl *processLocks) forgetRequester(l *Lock) { pl.byRequester.drop(l.tgid, l) }

// indexOpenFile records which file a reported lock's descriptor refers to, so that the lock can be
// found from a process's open files. The device is recorded because inode numbers are unique only
// within a file system. A file other than the locked resource, such as an alias, needs a separate
// index.
func (pl *processLocks) indexOpenFile(l *Lock) {
	pl.devices[l.File.Dev] = true
	if l.File.Ino != l.entry.Ino {
		pl.byOtherFile.add(l.File, l)
	}
}

// drop forgets a lock that has left the table. It must still have its report ID.
func (pl *processLocks) drop(l *Lock) {
	pl.processIndexes.dropLock(l)
	if l.reportID == 0 {
		return
	}
	pl.byOtherFile.drop(l.File, l)
	pl.byRequester.drop(l.tgid, l)
	if l.rare != nil {
		pl.byOpener.drop(l.rare.opener, l)
	}
}

// sweepExited frees the memory that is still charged for the locks of exited processes.
func (pl *processLocks) sweepExited() { pl.processIndexes.sweepExited() }

// requesters returns the processes that have reported locks.
func (pl *processLocks) requesters() []uint32 { return slices.Collect(maps.Keys(pl.byRequester)) }

// requestedBy returns the reported locks that a process has requested.
func (pl *processLocks) requestedBy(process uint32) lockSet { return pl.byRequester[process] }

// openedBy returns the reported locks that others have requested on a process's descriptors.
func (pl *processLocks) openedBy(process uint32) lockSet { return pl.byOpener[process] }

// unreportedLocks yields the held locks that requestedBy and openedBy do not know yet.
func (pl *processLocks) unreportedLocks() iter.Seq[*Lock] { return pl.reports.newestLocks }

// locksOn yields the held locks whose descriptors are open on a file. It misses an unreported one
// if the file is not the resource itself.
func (pl *processLocks) locksOn(file process.File) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		for t := range pl.table.HeldLocks(file.Ino) {
			if l := t.User.(*Lock); l.File == file && !yield(l) {
				return
			}
		}
		pl.byOtherFile[file].All(yield)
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
func (pl *processLocks) inspectRequester(owner Owner, limits inspectLimits) *requester {
	pl.mu.AssertNotHeld()
	by := &requester{process: owner.Process(), crowdSize: limits.crowdSize}
	for file, count := range owner.Files() {
		by.hasMoreFiles = len(by.files) == limits.files
		if by.hasMoreFiles {
			return by
		}
		by.files, by.descriptors = append(by.files, file), append(by.descriptors, count)
	}

	pl.mu.Lock()
	by.hasCrowd = slices.ContainsFunc(by.files, func(file process.File) bool { return pl.lockCountOn(file) >= by.crowdSize })
	pl.mu.Unlock()
	if !by.hasCrowd {
		return by
	}

	lineage := owner.Lineage()
	by.hasCrowd = !pl.chargeForFullScan(by, lineage, limits)
	if by.hasCrowd {
		by.ancestors = slices.DeleteFunc(lineage, func(pid uint32) bool { return pid == by.process })
	} else {
		by.isFullScanCharged = true
		owner.CompareWithAll()
	}
	return by
}

func (pl *processLocks) lockCountOn(file process.File) int {
	return pl.table.HeldCount(file.Ino) + pl.byOtherFile[file].Len()
}

// locksOpenInProcess yields the held locks on the files that a process has open. If the full scan
// of crowds is being skipped (by.hasCrowd), a file with a crowd contributes only the reported locks
// of the process's ancestors.
func (pl *processLocks) locksOpenInProcess(by *requester) iter.Seq[*Lock] {
	pl.mu.AssertHeld()
	return func(yield func(*Lock) bool) {
		crowded := make(map[process.File]bool)
		for _, file := range by.files {
			if by.hasCrowd && pl.lockCountOn(file) >= by.crowdSize {
				crowded[file] = true
				continue
			}
			for l := range pl.locksOpenOnFile(file) {
				if !yield(l) {
					return
				}
			}
		}
		for l := range pl.reportedLocksOf(by.ancestors) {
			if crowded[l.File] && !yield(l) {
				return
			}
		}
	}
}

// reportedLocksOf yields the reported locks that were requested or opened by any of the given
// processes. No lock is yielded twice.
func (pl *processLocks) reportedLocksOf(pids []uint32) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		for _, pid := range pids {
			for l := range pl.byRequester[pid].All {
				if !yield(l) {
					return
				}
			}
			for l := range pl.byOpener[pid].All {
				if !slices.Contains(pids, l.tgid) && !yield(l) {
					return
				}
			}
		}
	}
}

// locksOpenOnFile yields the held locks whose descriptors refer to the given file.
func (pl *processLocks) locksOpenOnFile(file process.File) iter.Seq[*Lock] {
	pl.mu.AssertHeld()
	return func(yield func(*Lock) bool) {
		for t := range pl.table.HeldLocks(file.Ino) {
			if l := t.User.(*Lock); l.File == file && !yield(l) {
				return
			}
		}
		for l := range pl.byOtherFile[file].All {
			if !yield(l) {
				return
			}
		}
	}
}

// unindexedLocks returns the locks that a process has requested, except for those that are already
// in its table.ProcessIndex. The result may omit locks that are too new to have been reported.
func (pl *processLocks) unindexedLocks(by *requester) lockSet {
	if by.processIndex != nil {
		return pl.processIndexes.unindexed[by.process]
	}
	return pl.byRequester[by.process]
}

// mayInheritMoreThan reports whether the number of locks that a requester might have inherited
// exceeds the given limit. A lock counts if another process took it on a file that the requester
// has open.
func (pl *processLocks) mayInheritMoreThan(by *requester, most int) bool {
	for l := range pl.locksOpenInProcess(by) {
		if l.tgid == by.process {
			continue
		}
		most--
		if most < 0 {
			return true
		}
	}
	return false
}

// findCandidates returns the locks that might belong to the requesting process. The caller supplies
// the process's waiting requests, which are included in the result. The process's
// table.ProcessIndex is not searched, and the result may contain duplicates.
func (pl *processLocks) findCandidates(by *requester, requests iter.Seq[*Lock]) (list []*table.Lock) {
	for _, set := range [...]iter.Seq[*Lock]{requests, pl.unindexedLocks(by).All, pl.byOpener[by.process].All, pl.locksOpenInProcess(by), pl.reports.newestLocks} {
		for l := range set {
			list = append(list, &l.entry)
		}
	}
	return list
}
