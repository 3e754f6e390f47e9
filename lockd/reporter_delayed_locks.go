// This file finds the locks whose release a waiting process delays: those that it has inherited,
// and those held by its ancestors, which may be waiting for it. The wait's report lists both. If a
// thousand waits each delayed the same thousand locks, every host would have to store a million
// references. All of a host's waits therefore share a budget for these lists.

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

// A waiting process can delay the release of locks that it inherited, and of locks that its
// ancestors hold. Its report has one list for each kind. maxDelayedLocks limits the length of each
// list, and delayedLockBudget limits the combined length of all such lists on a host.
const (
	fewDelayedLocks   = 16 // this many locks per list are not charged to the budget
	maxDelayedLocks   = 4096
	delayedLockBudget = 1 << 17
)

// reportCrowdSize is the number of locks at which a file counts as a crowd when a wait is reported.
// In a crowd, the search for inherited locks normally checks only likely candidates, because
// checking every lock for every wait would be too slow. Smaller sets are cheap enough to check in
// full; see fewOpeners in package process.
const reportCrowdSize = 9

// maxInspectTime limits how long one batch of reports spends reading /proc for a single user,
// because other users' reports are delayed meanwhile. The limit is soft: once the inspection of a
// process has started, it runs to completion.
const maxInspectTime = 100 * time.Millisecond

// delayedLocks identifies the locks that may stay held for as long as a process is waiting. It
// lists the reported locks that the process has inherited, sorted by ID. It also lists the PIDs of
// the process's ancestors, whose locks are looked up later. Both lists may be shared with other
// waits.
type delayedLocks struct {
	inherited         []*statepb.ReportKey
	ancestors         []uint32
	comparisonDeficit int // nonzero if the rate limit left inherited incomplete
	// isDetached is set if the waiting process may be a detached heir. The sign of this is that a
	// full scan of a crowd was needed, and that the process turned out to have inherited locks.
	isDetached bool
}

// delayBudget limits the combined size of a host's wait reports. Each report has two lists of
// locks: those that its process inherited, and those that the process's ancestors hold. The budget
// counts the listed locks, in total and per user, except for the first fewDelayedLocks of each
// list. It is guarded by core.mu.
type delayBudget struct {
	total  int
	byUser map[uint32]int
}

// delayShare is the part of a delayBudget that one wait's report uses.
type delayShare struct {
	uid   uint32
	locks int32
}

// take returns the locks to list in a wait's report, dropping any that exceed the budget b. Locks
// on ino have priority. It charges the result to b, and records the charge in the share argument
// for a later refund.
//
// If other users leave part of the budget free, one user can use at most half of that part.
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

// refund gives back to the budget everything that was charged for one wait's report.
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

// addDelayedLocks lists, in a wait's report, the locks that the waiting process may keep from being
// released. Inherited locks go in the Holds field, and the locks of its ancestors go in the Stalls
// field. Both lists may be truncated; see delayBudget.
func (rp *reporter) addDelayedLocks(x *unsentReport) {
	rp.mu.AssertHeld()
	r := x.report
	share := &x.wait.share
	rp.delays.refund(share)
	share.uid = r.Uid
	x.wait.comparisonDeficit = x.delayed.comparisonDeficit

	converted := r.Holds
	r.Holds = slices.Concat(converted, rp.delays.take(share, x.delayed.inherited, r.Ino))
	r.Holds = r.Holds[:min(len(r.Holds), maxDelayedLocks)]

	x.wait.ancestors = x.delayed.ancestors
	x.wait.ancestorLocksListedAt = rp.cfg.Now()
	r.Stalls = rp.delays.take(share, rp.ancestorLockKeys(x.delayed.ancestors), r.Ino)
	if k := rp.parentLockOn(r.Ino, x.delayed.ancestors); k != nil && (len(r.Stalls) == 0 || r.Stalls[0].Ino != r.Ino) {
		r.Stalls = slices.Insert(r.Stalls[:min(len(r.Stalls), maxDelayedLocks-1)], 0, k)
	}
	r.Stalls = slices.DeleteFunc(r.Stalls, func(k *statepb.ReportKey) bool {
		_, isInherited := slices.BinarySearchFunc(x.delayed.inherited, k, compareReportIDs)
		isBeingConverted := len(converted) > 0 && converted[0].Id == k.Id
		return isInherited || isBeingConverted
	})

	// The state ignores a process's own locks when it looks for cycles. To have it record a
	// self-deadlock, report the blocking lock as if it belonged to an ancestor.
	if l := x.wait.lock; l != nil && l.wait.deadlock.selfDeadlockSince != 0 {
		if own := rp.table.SelfDeadlock(&l.entry); own != nil {
			r.Tgid = 0
			r.Holds = converted
			r.Stalls = []*statepb.ReportKey{{Ino: own.Ino, Id: own.User.(*Lock).reportID}}
		}
	}
}

// ancestorLocks yields up to maxDelayedLocks of the reported locks that the given processes opened
// or requested.
func (rp *reporter) ancestorLocks(pids []uint32) iter.Seq[*Lock] {
	rp.mu.AssertHeld()
	return func(yield func(*Lock) bool) {
		left := maxDelayedLocks
		for _, pid := range pids {
			for _, set := range [...]lockSet{rp.processLocks.requestedBy(pid), rp.processLocks.openedBy(pid)} {
				for l := range set.All {
					left--
					if left < 0 {
						return
					}
					if l.reportID != 0 && !yield(l) {
						return
					}
				}
			}
		}
	}
}

// ancestorLockKeys returns the report keys of the locks that ancestorLocks yields, sorted by ID.
func (rp *reporter) ancestorLockKeys(pids []uint32) (keys []*statepb.ReportKey) {
	for l := range rp.ancestorLocks(pids) {
		keys = append(keys, &statepb.ReportKey{Ino: l.entry.Ino, Id: l.reportID})
	}
	return sortKeys(keys)
}

// A wait is reported again when an ancestor of its process acquires a lock, but at most once per
// ancestorInterval.
const ancestorInterval = time.Second

// hasNewAncestorLocks reports whether an ancestor of the waiting process has acquired a lock since
// the wait was last reported. It checks at most fewDelayedLocks locks.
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

// parentLockOn returns the key that identifies an ancestor process's reported lock on ino, or nil.
// It is a cheap fallback for ancestorLocks, which can miss this lock if the ancestors hold more
// than maxDelayedLocks locks. It checks only the first holder of ino, so it can miss the lock too.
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

// findDelayedLocks finds the locks that each waiting process in the list may keep from being
// released. It inspects each process only once. After spending maxInspectTime on one user, it
// postpones that user's remaining waits.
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

// getOrCompute returns known[key], calling compute and caching the result if the key is missing.
func getOrCompute[K comparable, V any](known map[K]V, key K, compute func() V) V {
	v, ok := known[key]
	if !ok {
		v = compute()
		known[key] = v
	}
	return v
}

// sortKeys sorts report keys by ID and removes duplicates.
func sortKeys(keys []*statepb.ReportKey) []*statepb.ReportKey {
	slices.SortFunc(keys, compareReportIDs)
	return slices.CompactFunc(keys, func(a, b *statepb.ReportKey) bool { return a.Id == b.Id })
}

// processLockQuery holds the arguments of locksOfProcess, and is the cache key for its result. Only
// a conversion needs to name its file. A request for a new lock holds nothing yet, so its thread
// and file do not affect the result.
type processLockQuery struct {
	process   uint32       // the process, or one of its threads
	converted process.File // for a conversion, the file of the lock to leave out
	except    uint32       // leave out locks requested by this process, unless 0
	uid       uint32       // the requesting user
}

// locksOfProcess finds the reported locks that a waiting process holds through its descriptors. It
// does not look up the process's ancestors. requestFile is the file that the process is trying to
// lock, which lets process.InheritanceCache.Owner skip some comparisons.
//
// The cost depends on the process's open files, not on the number of locks on the host. If the
// process has many descriptors, the search covers only locks that it may have inherited and locks
// that are already indexed under its PID.
func (rp *reporter) locksOfProcess(of processLockQuery, requestFile process.File) delayedLocks {
	type candidate struct {
		key  *statepb.ReportKey
		desc process.Descriptor
	}
	var locks []candidate
	owner := rp.processes().Owner(of.process, requestFile)
	by := rp.processLocks.inspectRequester(owner, inspectLimits{files: math.MaxInt, crowdSize: reportCrowdSize, uid: of.uid})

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
	add(rp.processLocks.locksOpenInProcess(by), math.MaxInt)
	if !owner.HasAllFiles() || by.hasCrowd {
		add(rp.processLocks.openedBy(owner.Process()).All, maxDelayedLocks)
		if of.except == 0 {
			add(rp.processLocks.requestedBy(owner.Process()).All, maxDelayedLocks)
		}
	}
	rp.mu.Unlock()

	// owner.Has reads /proc, so the candidates are checked without the mutex.
	var keys []*statepb.ReportKey
	for _, l := range locks {
		if len(keys) < maxDelayedLocks && owner.Has(l.desc) {
			keys = append(keys, l.key)
		}
	}
	return delayedLocks{inherited: sortKeys(keys), comparisonDeficit: by.comparisonDeficit, isDetached: by.isFullScanCharged && len(keys) > 0}
}
