package state

import (
	"cmp"
	"iter"

	"github.com/google/btree"

	"github.com/lockfs/lockfs/lockd/queue"
)

// reportIndex finds reports for the deadlock search. It is derived from the reports and is not part of a snapshot.
type reportIndex struct {
	waits     *btree.BTreeG[*Report] // waits, by the resource at which they wait, session, and order there
	byProcess *btree.BTreeG[*Report] // reports with a known process, by session and process, locks before waits
	heirs     *btree.BTreeG[heir]    // see heir

	searchKey     Report // returned by processKey
	searchDetails ReportDetails
}

// An heir links a lock to a wait that delays its release: the waiting process inherited the lock, is converting it, or is a process
// for whose exit the holder waits.
type heir struct {
	lock ReportKey
	wait *Report
}

func newReportIndex() reportIndex {
	return reportIndex{
		waits:     btree.NewG(treeDegree, func(a, b *Report) bool { return a.comparePlace(b) < 0 }),
		byProcess: btree.NewG(treeDegree, func(a, b *Report) bool { return a.compareProcess(b) < 0 }),
		heirs: btree.NewG(treeDegree, func(a, b heir) bool {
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
	return cmp.Or(cmp.Compare(r.WaitsAt, x.WaitsAt), cmp.Compare(r.Session, x.Session), -compareBool(r.AmongConversions, x.AmongConversions),
		cmp.Compare(r.Rank, x.Rank), cmp.Compare(r.ID, x.ID), cmp.Compare(r.Ino, x.Ino))
}

// compareProcess compares only as much as it must, because there is an entry for every reported lock.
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
	if r.Kind != ReportRange { // its queue is in fileRanges
		g.waits.ReplaceOrInsert(r)
	}
	for k := range r.delayedKeys() {
		g.heirs.ReplaceOrInsert(heir{k, r})
	}
}

func (g *reportIndex) remove(r *Report) {
	if r.Tgid != 0 {
		g.byProcess.Delete(r)
	}
	if !r.IsWait() {
		return
	}
	if r.Kind != ReportRange {
		g.waits.Delete(r)
	}
	for k := range r.delayedKeys() {
		g.heirs.Delete(heir{k, r})
	}
}

// maxDeadEndLocks is the number of locks up to which isDeadEnd checks a resource. A resource with more locks is searched without the
// check.
const maxDeadEndLocks = 16

// isDeadEnd reports whether no holder of a file's locks waits for anything, except for releasable locks. Then the waits at the file
// depend only on these holders and on each other in their order, so no cycle passes through them.
func (g *reportIndex) isDeadEnd(v *View, ino uint64, releasable map[ReportKey]bool) bool {
	n, ends := 0, true
	v.reports.ScanLocks(ino, func(h *Report) bool {
		n++
		ends = n <= maxDeadEndLocks && (releasable[h.ReportKey] || len(g.waitsOfHolders(h)) == 0)
		return ends
	})
	return ends
}

// minReport sorts before all reports in a comparison of keys.
var minReport Report

// delayedKeys returns the locks whose release the wait delays, except those that its own process acquired.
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

// waitsOfHolders returns the waits that delay the release of a lock: those of its owner, of the processes that inherited it, and of
// the processes for whose exit a holder waits.
func (g *reportIndex) waitsOfHolders(h *Report) (waits []*Report) {
	waits = g.waitsOfProcess(h.Session, h.Tgid)
	g.heirs.AscendGreaterOrEqual(heir{lock: h.ReportKey, wait: &minReport}, func(x heir) bool {
		if x.lock != h.ReportKey {
			return false
		}
		if h.Tgid == 0 || x.wait.Tgid != h.Tgid {
			waits = append(waits, x.wait)
		}
		return true
	})
	return waits
}

// firstWaitKey returns a key that sorts before all waits at a resource.
func firstWaitKey(at uint64) *Report {
	return &Report{ReportDetails: &ReportDetails{WaitDetails: &WaitDetails{WaitsAt: at, AmongConversions: true, Rank: -1 << 63}}}
}

// processKey returns a key that sorts before the locks (ReportHeld) or the waits (ReportWait) of a process. It is valid until the
// next call; every reported lock needs one, so the memory is used again.
func (g *reportIndex) processKey(session uint64, tgid uint32, kind ReportKind) *Report {
	g.searchDetails.Tgid, g.searchDetails.Kind = tgid, kind
	g.searchKey = Report{ReportKey: ReportKey{Session: session}, ReportDetails: &g.searchDetails}
	return &g.searchKey
}

// lastLockDetails returns the details of the last reported lock of a process, or nil.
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

// waitsOfProcess returns the waits of a process.
func (g *reportIndex) waitsOfProcess(session uint64, tgid uint32) (waits []*Report) {
	if tgid == 0 {
		return nil
	}
	g.byProcess.AscendGreaterOrEqual(g.processKey(session, tgid, ReportWait), func(r *Report) bool {
		if r.Session != session || r.Tgid != tgid {
			return false
		}
		waits = append(waits, r)
		return true
	})
	return waits
}

// eachDelayedLock calls f with each lock whose release the wait delays, until f returns false: those of its process, and those of
// delayedKeys.
func (g *reportIndex) eachDelayedLock(v *View, w *Report, f func(*Report) bool) {
	more := true
	if w.Tgid != 0 {
		// Not processKey: f may call it, and the tree reads the key again in each of its nodes.
		first := &Report{ReportKey: ReportKey{Session: w.Session}, ReportDetails: &ReportDetails{Process: w.Process, Kind: ReportHeld}}
		g.byProcess.AscendGreaterOrEqual(first, func(r *Report) bool {
			if r.Session != w.Session || r.Tgid != w.Tgid || r.IsWait() {
				return false
			}
			more = f(r)
			return more
		})
	}
	for k := range w.delayedKeys() {
		if h := v.Report(k); more && h != nil && !h.IsWait() && (h.Tgid != w.Tgid || w.Tgid == 0) {
			more = f(h)
		}
	}
}

// firstWait returns the first wait of a session at a resource, or nil.
func (g *reportIndex) firstWait(at, session uint64) (head *Report) {
	g.eachWaitOfSession(at, session, func(r *Report) bool {
		head = r
		return false
	})
	return head
}

// eachWaitOfSession calls f with each wait of a session at a resource, in their order, until f returns false.
func (g *reportIndex) eachWaitOfSession(at, session uint64, f func(*Report) bool) {
	first := firstWaitKey(at)
	first.Session = session
	g.waits.AscendGreaterOrEqual(first, func(r *Report) bool { return r.WaitsAt == at && r.Session == session && f(r) })
}

// eachWaitAhead calls f with each wait ahead of w in the queue of its host, the nearest first, until f returns false.
func (g *reportIndex) eachWaitAhead(w *Report, f func(*Report) bool) {
	g.waits.DescendLessOrEqual(w, func(r *Report) bool {
		return r == w || r.WaitsAt == w.WaitsAt && r.Session == w.Session && f(r)
	})
}

// isFirstWait reports whether no wait in the queue of its host blocks w.
func (g *reportIndex) isFirstWait(w *Report) bool {
	first := true
	g.eachWaitAhead(w, func(a *Report) bool {
		first = w.Tgid != 0 && a.Tgid == w.Tgid || a.Flags&queue.NoDlckBlk != 0
		return first
	})
	return first
}

// hasWaits reports whether a resource has waits.
func (g *reportIndex) hasWaits(at uint64) bool {
	found := false
	g.waits.AscendGreaterOrEqual(firstWaitKey(at), func(r *Report) bool {
		found = r.WaitsAt == at
		return false
	})
	return found
}

// hasFollowers reports whether w may block another wait: one behind it in the queue of its host or, if w is the first of its host
// there, one of another host.
func (g *reportIndex) hasFollowers(w *Report) bool {
	found := false
	g.waits.AscendGreaterOrEqual(w, func(r *Report) bool {
		if r == w {
			return true
		}
		found = r.WaitsAt == w.WaitsAt && r.Session == w.Session
		return false
	})
	if found || g.firstWait(w.WaitsAt, w.Session) != w {
		return found
	}
	g.waits.AscendGreaterOrEqual(firstWaitKey(w.WaitsAt), func(r *Report) bool {
		found = r.WaitsAt == w.WaitsAt && r.Session != w.Session
		return false
	})
	if found {
		return true
	}
	last := &Report{ReportKey: ReportKey{Session: 1<<64 - 1}, ReportDetails: &ReportDetails{WaitDetails: &WaitDetails{WaitsAt: w.WaitsAt}}}
	g.waits.DescendLessOrEqual(last, func(r *Report) bool {
		found = r.WaitsAt == w.WaitsAt && r.Session != w.Session
		return false
	})
	return found
}
