package state

import (
	"cmp"
	"iter"
	"slices"

	"github.com/google/btree"

	"github.com/lockfs/lockfs/lockd/state/internal/ordered"
)

// reportIndex indexes the reports for deadlock detection. It is derived from the reports and is not
// saved in snapshots.
type reportIndex struct {
	// waits holds the lock waits. They are ordered first by the resource whose queue they are in,
	// then by session, and then by position in that queue.
	waits *btree.BTreeG[*Report]
	// byProcess holds the reports whose process is known, ordered by session and process, with
	// locks before waits.
	byProcess       *btree.BTreeG[*Report]
	delayedReleases *btree.BTreeG[delayedRelease] // by lock, then wait
	allWaits        *btree.BTreeG[*Report]        // by key; includes byte-range waits

	// rangeWaits maps each byte-range wait to its reports, sorted by ReportKey. A wait has more
	// than one report only if its host misbehaves.
	rangeWaits map[rangeWaitAt][]*Report

	// blockingWaits omits the waits with the NoDlckBlk flag, which deadlock detection treats as
	// blocking nothing. streakHeads divides blockingWaits into streaks. A streak is a run of
	// consecutive waits from one process in a host's queue.
	blockingWaits *btree.BTreeG[*Report] // the waits without NoDlckBlk, in queue order
	streakHeads   *btree.BTreeG[*Report] // the first wait of each streak, in queue order

	searchKey     Report // returned by processKey
	searchDetails ReportDetails
}

// rangeWaitAt is a map key that identifies a byte-range wait by its file, session and ID.
type rangeWaitAt struct {
	ino uint64
	rangeWaitKey
}

// A delayedRelease records that a waiting request delays the release of a lock. This happens if:
//   - the requester inherited the lock;
//   - the request is a conversion of the lock; or
//   - the lock's holder is waiting for the requester to exit.
type delayedRelease struct {
	lock ReportKey
	wait *Report
}

func newReportIndex() reportIndex {
	isAhead := func(a, b *Report) bool { return a.comparePlace(b) < 0 }
	return reportIndex{
		waits:         btree.NewG(ordered.Degree, isAhead),
		blockingWaits: btree.NewG(ordered.Degree, isAhead),
		streakHeads:   btree.NewG(ordered.Degree, isAhead),
		rangeWaits:    map[rangeWaitAt][]*Report{},
		allWaits:      btree.NewG(ordered.Degree, func(a, b *Report) bool { return a.compare(b.ReportKey) < 0 }),
		byProcess:     btree.NewG(ordered.Degree, func(a, b *Report) bool { return a.compareProcess(b) < 0 }),
		delayedReleases: btree.NewG(ordered.Degree, func(a, b delayedRelease) bool {
			return cmp.Or(a.lock.compare(b.lock), a.wait.compare(b.wait.ReportKey)) < 0
		}),
	}
}

// buildReportIndex returns the index of all reports of a view.
func buildReportIndex(v *View) reportIndex {
	g := newReportIndex()
	for r := range v.AllReports() {
		g.add(r)
	}
	return g
}

func (r *Report) comparePlace(x *Report) int {
	switch {
	case r.WaitsAt != x.WaitsAt:
		return cmp.Compare(r.WaitsAt, x.WaitsAt)
	case r.Session != x.Session:
		return cmp.Compare(r.Session, x.Session)
	case r.AmongConversions != x.AmongConversions:
		return -compareBool(r.AmongConversions, x.AmongConversions)
	case r.Rank != x.Rank:
		return cmp.Compare(r.Rank, x.Rank)
	}
	return cmp.Or(cmp.Compare(r.ID, x.ID), cmp.Compare(r.Ino, x.Ino))
}

// compareProcess defines the order of reportIndex.byProcess. It must be fast, because that tree has
// an entry for every reported lock. It therefore returns at the first difference, whereas cmp.Or
// would evaluate every comparison.
func (r *Report) compareProcess(x *Report) int {
	switch {
	case r.Session != x.Session:
		return cmp.Compare(r.Session, x.Session)
	case r.Tgid != x.Tgid:
		return cmp.Compare(r.Tgid, x.Tgid)
	case r.IsWait() != x.IsWait():
		return compareBool(r.IsWait(), x.IsWait())
	case r.ID != x.ID:
		return cmp.Compare(r.ID, x.ID)
	}
	return cmp.Compare(r.Ino, x.Ino)
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

func (g *reportIndex) add(r *Report) {
	if r.Tgid != 0 {
		g.byProcess.ReplaceOrInsert(r)
	}
	if !r.IsWait() {
		return
	}
	g.allWaits.ReplaceOrInsert(r)
	if r.Kind == ReportRange { // its queue is in byterange.File
		at := rangeWaitAt{r.Ino, rangeWaitKey{r.Session, r.RangeID}}
		g.rangeWaits[at] = append(g.rangeWaits[at], r)
		slices.SortFunc(g.rangeWaits[at], func(a, b *Report) int { return a.compare(b.ReportKey) })
	} else {
		g.waits.ReplaceOrInsert(r)
		g.addToStreak(r)
	}
	for k := range r.delayedKeys() {
		g.delayedReleases.ReplaceOrInsert(delayedRelease{k, r})
	}
}

func (g *reportIndex) remove(r *Report) {
	if r.Tgid != 0 {
		g.byProcess.Delete(r)
	}
	if !r.IsWait() {
		return
	}
	g.allWaits.Delete(r)
	if r.Kind == ReportRange {
		at := rangeWaitAt{r.Ino, rangeWaitKey{r.Session, r.RangeID}}
		g.rangeWaits[at] = slices.DeleteFunc(g.rangeWaits[at], func(x *Report) bool { return x.ReportKey == r.ReportKey })
		if len(g.rangeWaits[at]) == 0 {
			delete(g.rangeWaits, at)
		}
	} else {
		g.waits.Delete(r)
		g.removeFromStreak(r)
	}
	for k := range r.delayedKeys() {
		g.delayedReleases.Delete(delayedRelease{k, r})
	}
}

// rangeWaitReport returns the report of a wait for a byte range of a file, or nil.
func (g *reportIndex) rangeWaitReport(ino uint64, w *RangeWait) *Report {
	if reports := g.rangeWaits[rangeWaitAt{ino, rangeWaitKey{w.Session, w.ID}}]; len(reports) > 0 {
		return reports[len(reports)-1]
	}
	return nil
}

// maxDeadEndLocks limits the cost of isDeadEnd. If a file has more locks than this, isDeadEnd gives
// up and assumes that the file may be involved in a deadlock.
const maxDeadEndLocks = 16

// isDeadEnd reports whether a deadlock search can skip the waits on a file. It can if none of the
// file's holders is waiting for anything, because no cycle can then pass through the file.
// `releasable` lists locks to ignore, because their holders could still release them.
func (g *reportIndex) isDeadEnd(v *View, ino uint64, releasable map[ReportKey]bool) bool {
	n, ends := 0, true
	v.reports.ScanLocks(ino, func(h *Report) bool {
		n++
		ends = n <= maxDeadEndLocks && (releasable[h.ReportKey] || isEmpty(g.waitsOfHolders(h)))
		return ends
	})
	return ends
}

// minReport has the lowest possible ReportKey. It is used as a lower bound in B-tree searches.
var minReport Report

// delayedKeys yields the keys in r.HeldLocks and r.HeldByParents. These locks cannot be released
// while r is waiting.
func (r *Report) delayedKeys() iter.Seq[ReportKey] {
	return func(yield func(ReportKey) bool) {
		for _, keys := range [...][]ReportKey{r.HeldLocks, r.HeldByParents} {
			for _, k := range keys {
				if !yield(k) {
					return
				}
			}
		}
	}
}

// waitsOfHolders yields the waits that delay the release of the lock h. These are the waits of:
//   - the process that acquired the lock;
//   - processes that inherited the lock;
//   - processes that any of the above is waiting for in wait(2).
func (g *reportIndex) waitsOfHolders(h *Report) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		for w := range g.waitsOfProcess(h.Session, h.Tgid) {
			if !yield(w) {
				return
			}
		}
		g.delayedReleases.AscendGreaterOrEqual(delayedRelease{lock: h.ReportKey, wait: &minReport}, func(x delayedRelease) bool {
			if x.lock != h.ReportKey {
				return false
			}
			isAlreadyYielded := hasSameKnownTgid(h, x.wait)
			return isAlreadyYielded || yield(x.wait)
		})
	}
}

// hasSameKnownTgid reports whether two reports of one session are known to come from one process.
func hasSameKnownTgid(a, b *Report) bool { return a.Tgid != 0 && a.Tgid == b.Tgid }

func isEmpty(waits iter.Seq[*Report]) bool {
	for range waits {
		return false
	}
	return true
}

// processKey returns a search key that sorts before a process's locks (ReportHeld) or waits
// (ReportWait). It reuses a single Report to avoid allocating, so the key is valid only until the
// next call.
func (g *reportIndex) processKey(session uint64, tgid uint32, kind ReportKind) *Report {
	g.searchDetails.Tgid, g.searchDetails.Kind = tgid, kind
	g.searchKey = Report{ReportKey: ReportKey{Session: session}, ReportDetails: &g.searchDetails}
	return &g.searchKey
}

// lastLockDetails returns the ReportDetails of the process's lock with the highest report ID. It
// returns nil if the process has no reported locks.
func (g *reportIndex) lastLockDetails(session uint64, tgid uint32) (details *ReportDetails) {
	if tgid == 0 {
		return nil
	}
	g.byProcess.DescendLessOrEqual(g.processKey(session, tgid, ReportWait), func(r *Report) bool {
		if r.Session == session && r.Tgid == tgid {
			details = r.ReportDetails
		}
		return false
	})
	return details
}

// waitsOfProcess yields the waits of a process. The loop body must not call processKey, which would
// overwrite the search key that the iteration is using.
func (g *reportIndex) waitsOfProcess(session uint64, tgid uint32) iter.Seq[*Report] {
	return func(yield func(*Report) bool) {
		if tgid != 0 && g.allWaits.Len() > 0 {
			g.byProcess.AscendGreaterOrEqual(g.processKey(session, tgid, ReportWait), func(r *Report) bool {
				return r.Session == session && r.Tgid == tgid && yield(r)
			})
		}
	}
}

// eachDelayedLock calls f with each lock that cannot be released while w is waiting, until f
// returns false. These are the locks that w's process acquired, followed by the ones in w.HeldLocks
// and w.HeldByParents.
func (g *reportIndex) eachDelayedLock(v *View, w *Report, f func(*Report) bool) {
	if g.eachAcquiredLock(w, f) {
		eachListedLock(v, w, f)
	}
}

// eachAcquiredLock calls f with each lock that w's process acquired, as opposed to inherited. If f
// returns false, eachAcquiredLock stops and returns false.
func (g *reportIndex) eachAcquiredLock(w *Report, f func(*Report) bool) (more bool) {
	more = true
	if w.Tgid == 0 {
		return more
	}
	// Do not use processKey here: f may call it, and the B-tree rereads the key at every node.
	first := &Report{ReportKey: ReportKey{Session: w.Session}, ReportDetails: &ReportDetails{Process: w.Process, Kind: ReportHeld}}
	g.byProcess.AscendGreaterOrEqual(first, func(r *Report) bool {
		if r.Session != w.Session || r.Tgid != w.Tgid || r.IsWait() {
			return false
		}
		more = f(r)
		return more
	})
	return more
}

// eachListedLock calls f with each lock listed in w.HeldLocks and w.HeldByParents, until f returns
// false. These lists include locks that w's process inherited, and locks of processes that are
// waiting for it to exit. Locks that w's own process acquired are skipped.
func eachListedLock(v *View, w *Report, f func(*Report) bool) {
	for k := range w.delayedKeys() {
		h := v.Report(k)
		if h == nil || h.IsWait() || hasSameKnownTgid(w, h) {
			continue
		}
		if !f(h) {
			return
		}
	}
}
