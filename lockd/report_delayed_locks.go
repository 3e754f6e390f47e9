// The locks that the report of a wait names: those that its process inherited, and those of its
// ancestors, which may wait for it. A thousand waits can each delay the same thousand
// locks, and every host would keep the product. So all waits of a host share a budget.

package lockd

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The lengths of each of the two lists of a report, and what all reports of a host share.
const (
	fewDelayedLocks   = 16 // a list of up to this length costs nothing of the budget
	maxDelayedLocks   = 4096
	delayedLockBudget = 1 << 17
)

// reportCrowdSize is the number of locks of a file from which they are a crowd for a report. Each
// reader that waits would otherwise be compared with all others. Below it, process.Owner reads all
// their openers even without CompareWithAll.
const reportCrowdSize = 9

// maxInspectTime is the time for the waits of one user in one entry of reports, apart from the last
// wait. The reports of all other users wait meanwhile.
const maxInspectTime = 100 * time.Millisecond

// delayedLocks are the reported locks whose release a wait delays, ordered by ID. Waits share the
// lists.
type delayedLocks struct {
	inherited         []*statepb.ReportKey
	ancestors         []uint32
	comparisonDeficit int // see requester; inherited may lack locks unless it is 0
	// a comparison with a whole crowd has found inherited locks
	isDetached bool
}

// delayBudget counts the locks that reported waits name beyond fewDelayedLocks. It is guarded by
// core.mu.
type delayBudget struct {
	total  int
	byUser map[uint32]int
}

// delayShare is the part of a delayBudget that one wait has.
type delayShare struct {
	uid   uint32
	locks int32
}

// take returns some locks of a list, first those of the resource ino, and adds their cost to a
// share. A user gets at most half of the budget that the other users leave.
func (b *delayBudget) take(share *delayShare, locks []*statepb.ReportKey, ino uint64) (keys []*statepb.ReportKey) {
	left := max(0, delayedLockBudget-b.total-b.byUser[share.uid]) / 2
	room := min(maxDelayedLocks, fewDelayedLocks+left)
	for _, isOfResource := range [...]bool{true, false} {
		for _, k := range locks {
			if len(keys) == room {
				break
			}
			if (k.Ino == ino) == isOfResource {
				keys = append(keys, k)
			}
		}
	}
	if cost := len(keys) - fewDelayedLocks; cost > 0 {
		share.locks += int32(cost)
		b.total += cost
		b.byUser[share.uid] += cost
	}
	return keys
}

// refund empties a share.
func (b *delayBudget) refund(share *delayShare) {
	if share.locks == 0 {
		return
	}
	b.total -= int(share.locks)
	b.byUser[share.uid] -= int(share.locks)
	if b.byUser[share.uid] == 0 {
		delete(b.byUser, share.uid)
	}
	share.locks = 0
}

// addDelayedLocks puts into the report of a wait as many of its delayed locks as the budget
// allows.
func (rp *reporter) addDelayedLocks(x *unsentReport) {
	rp.mu.AssertHeld()
	r, share := x.report, &x.wait.share
	rp.delays.refund(share)
	share.uid, x.wait.comparisonDeficit = r.Uid, x.delayed.comparisonDeficit
	converted := r.Holds
	r.Holds = slices.Concat(converted, rp.delays.take(share, x.delayed.inherited, r.Ino))
	r.Holds = r.Holds[:min(len(r.Holds), maxDelayedLocks)]
	x.wait.ancestors, x.wait.ancestorLocksListedAt = x.delayed.ancestors, rp.cfg.Now()
	r.Stalls = rp.delays.take(share, rp.ancestorLockKeys(x.delayed.ancestors), r.Ino)
	if k := rp.parentLockOn(r.Ino, x.delayed.ancestors); k != nil && (len(r.Stalls) == 0 || r.Stalls[0].Ino != r.Ino) {
		r.Stalls = slices.Insert(r.Stalls[:min(len(r.Stalls), maxDelayedLocks-1)], 0, k)
	}
	r.Stalls = slices.DeleteFunc(r.Stalls, func(k *statepb.ReportKey) bool {
		_, isInherited := slices.BinarySearchFunc(x.delayed.inherited, k, compareReportIDs)
		return isInherited || len(converted) > 0 && converted[0].Id == k.Id
	})
	// The state ignores a process's own lock. So it gets the lock as that of another process.
	if l := x.wait.lock; l != nil && l.wait.selfDeadlockSince != 0 {
		if own := rp.table.SelfDeadlock(&l.entry); own != nil {
			r.Tgid, r.Holds, r.Stalls = 0, converted, []*statepb.ReportKey{{Ino: own.Ino, Id: own.User.(*Lock).reportID}}
		}
	}
}

// ancestorLocks yields the reported locks that some processes have opened or requested, up to
// maxDelayedLocks.
func (rp *reporter) ancestorLocks(pids []uint32) iter.Seq[*Lock] {
	rp.mu.AssertHeld()
	return func(yield func(*Lock) bool) {
		left := maxDelayedLocks
		for _, pid := range pids {
			for _, set := range [...]lockSet{rp.byRequester[pid], rp.byOpener[pid]} {
				for l := range set.All {
					left--
					if left < 0 || l.reportID != 0 && !yield(l) {
						return
					}
				}
			}
		}
	}
}

// ancestorLockKeys returns ancestorLocks in the order of their IDs.
func (rp *reporter) ancestorLockKeys(pids []uint32) (keys []*statepb.ReportKey) {
	for l := range rp.ancestorLocks(pids) {
		keys = append(keys, &statepb.ReportKey{Ino: l.entry.Ino, Id: l.reportID})
	}
	return sortKeys(keys)
}

// ancestorInterval is the least time between two reports of a wait because of new locks.
const ancestorInterval = time.Second

// hasNewAncestorLocks reports whether an ancestor of a wait's process has got a lock since its
// report. It looks only at ancestors with few locks.
func (rp *reporter) hasNewAncestorLocks(t *waitReport, now int64) bool {
	rp.mu.AssertHeld()
	if now-t.ancestorLocksListedAt < int64(ancestorInterval) {
		return false
	}
	looks := 0
	for l := range rp.ancestorLocks(t.ancestors) {
		looks++
		if looks > fewDelayedLocks || l.entry.Since > t.ancestorLocksListedAt-2*int64(reportAfter) {
			return looks <= fewDelayedLocks
		}
	}
	return false
}

// parentLockOn returns the first reported lock of a resource if one of the parents has requested
// it. The list of a parent with very many locks may lack it.
func (rp *reporter) parentLockOn(ino uint64, parents []uint32) *statepb.ReportKey {
	rp.mu.AssertHeld()
	for t := range rp.table.HeldLocks(ino) {
		if l := t.User.(*Lock); l.reportID != 0 && slices.Contains(parents, l.tgid) {
			return &statepb.ReportKey{Ino: ino, Id: l.reportID}
		}
		break
	}
	return nil
}

func compareReportIDs(a, b *statepb.ReportKey) int { return cmp.Compare(a.Id, b.Id) }

// findDelayedLocks adds the delayed locks to the unsent reports of waits. It looks at each process
// once.
func (rp *reporter) findDelayedLocks(list []unsentReport) {
	rp.mu.AssertNotHeld()
	inherited := make(map[processLockQuery]delayedLocks)
	ancestors := make(map[uint32][]uint32)
	look := func(x *unsentReport) {
		r := x.report
		pid := cmp.Or(r.Tgid, r.Pid)
		query := processLockQuery{process: pid, except: r.Tgid, uid: r.Uid}
		if r.Kind == uint32(state.ReportConversion) {
			query.converted = x.file
		}
		x.delayed = getOrCompute(inherited, query, func() delayedLocks { return rp.locksOfProcess(query, x.file) })
		x.delayed.ancestors = getOrCompute(ancestors, pid, func() []uint32 { return rp.processes().Ancestors(pid) })
	}
	spent := make(map[uint32]time.Duration) // by user
	for i := range list {
		x, uid := &list[i], list[i].report.Uid
		if x.wait == nil || x.report.Pid == 0 {
			continue
		}
		x.isPostponed = spent[uid] >= maxInspectTime
		if !x.isPostponed {
			begin := time.Now()
			look(x)
			spent[uid] += time.Since(begin)
		}
	}
}

// getOrCompute returns the value of a key, and computes it if it is not known.
func getOrCompute[K comparable, V any](known map[K]V, key K, compute func() V) V {
	v, ok := known[key]
	if !ok {
		v = compute()
		known[key] = v
	}
	return v
}

// sortKeys orders keys by their IDs, and removes repeated ones.
func sortKeys(keys []*statepb.ReportKey) []*statepb.ReportKey {
	slices.SortFunc(keys, compareReportIDs)
	return slices.CompactFunc(keys, func(a, b *statepb.ReportKey) bool { return a.Id == b.Id })
}

// processLockQuery chooses reported locks of a process. All requests of a process share one query,
// however many threads it has: their descriptors have no locks, so they make no difference.
type processLockQuery struct {
	process   uint32       // or one of its threads
	converted process.File // of the descriptor whose lock it converts; this lock is left out
	except    uint32       // the process whose own requests are left out; 0: none
	uid       uint32       // of the request that waits
}

// locksOfProcess returns the reported locks that a process has. It looks at the files that the
// process has open, however many locks the host has. If the process has many descriptors, it finds
// only the locks that the process may have inherited, and those that the host knows to be its own.
// For requestFile see process.InheritanceCache.Owner. The result says nothing of its parents.
func (rp *reporter) locksOfProcess(of processLockQuery, requestFile process.File) delayedLocks {
	type candidate struct {
		key  *statepb.ReportKey
		desc process.Descriptor
	}
	var locks []candidate
	owner := rp.processes().Owner(of.process, requestFile)
	by := rp.inspectRequester(owner, inspectLimits{files: math.MaxInt, crowdSize: reportCrowdSize, uid: of.uid})
	rp.mu.Lock()
	add := func(from iter.Seq[*Lock], most int) {
		for l := range from {
			if l.reportID != 0 && (l.tgid == 0 || l.tgid != of.except) {
				locks = append(locks, candidate{&statepb.ReportKey{Ino: l.entry.Ino, Id: l.reportID}, descriptorOf(&l.entry)})
			}
			most--
			if most == 0 {
				return
			}
		}
	}
	add(rp.locksOpenInProcess(by), math.MaxInt)
	if !owner.HasAllFiles() || by.hasCrowd {
		add(rp.byOpener[owner.Process()].All, maxDelayedLocks)
		if of.except == 0 {
			add(rp.byRequester[owner.Process()].All, maxDelayedLocks)
		}
	}
	rp.mu.Unlock()
	var keys []*statepb.ReportKey
	for _, l := range locks {
		if len(keys) < maxDelayedLocks && owner.Has(l.desc) {
			keys = append(keys, l.key)
		}
	}
	return delayedLocks{inherited: sortKeys(keys), comparisonDeficit: by.comparisonDeficit, isDetached: by.isFullScanCharged && len(keys) > 0}
}

// locksOpenOnFile returns the held locks whose descriptors are open on a file.
func (rp *reporter) locksOpenOnFile(file process.File) iter.Seq[*Lock] {
	rp.mu.AssertHeld()
	return func(yield func(*Lock) bool) {
		for t := range rp.table.HeldLocks(file.Ino) {
			if l := t.User.(*Lock); l.File == file && !yield(l) {
				return
			}
		}
		for l := range rp.byOtherFile[file].All {
			if !yield(l) {
				return
			}
		}
	}
}
