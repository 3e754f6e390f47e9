package state

import (
	"cmp"
	"iter"

	"github.com/google/btree"

	"github.com/lockfs/lockfs/lockd/queue"
)

// reportTree has reports in the order of their keys. Most resources have one report. It is found by
// the inode number alone, which takes half the memory of a B-tree and reads no other report.
type reportTree struct {
	first  inodeMap[*Report]      // the report with the lowest key of each resource
	others *btree.BTreeG[*Report] // all further reports

	// otherLocks are the locks among others, so that ScanLocks need not pass thousands of waits.
	otherLocks *btree.BTreeG[*Report]

	waits *btree.BTreeG[waitByMode] // the waits for locks, see View.WaitsBlockedBy
}

// waitByMode orders the waits at a resource by the mode that they need there.
type waitByMode struct {
	at   uint64
	mode queue.Mode
	key  ReportKey
}

func (r *Report) byMode() waitByMode { return waitByMode{r.WaitsAt, r.neededMode(), r.ReportKey} }

func (a waitByMode) less(b waitByMode) bool {
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.mode, b.mode), cmp.Compare(a.key.Session, b.key.Session), a.key.compare(b.key)) < 0
}

// WaitsBlockedBy returns reported waits at a resource that a lock or intent of a session blocks:
// one of another session for each mode, with that mode.
func (v *View) WaitsBlockedBy(ino, session uint64, held queue.Mode) iter.Seq2[queue.Mode, *Report] {
	return func(yield func(queue.Mode, *Report) bool) {
		for from := (waitByMode{at: ino}); v.reports.waits.Len() > 0; {
			var w waitByMode
			v.reports.waits.AscendGreaterOrEqual(from, func(next waitByMode) bool {
				w = next
				return false
			})
			switch {
			case w.at != ino:
				return
			case w.key.Session == session:
				from = waitByMode{ino, w.mode, ReportKey{Session: session + 1}}
			case queue.Compatible(held, w.mode) || yield(w.mode, v.Report(w.key)):
				from = waitByMode{at: ino, mode: w.mode + 1}
			default:
				return
			}
		}
	}
}

func newReportTree() reportTree {
	less := func(a, b *Report) bool { return a.compare(b.ReportKey) < 0 }
	return reportTree{others: btree.NewG(treeDegree, less), otherLocks: btree.NewG(treeDegree, less), waits: btree.NewG(treeDegree, waitByMode.less)}
}

// Len returns the number of reports.
func (t *reportTree) Len() int { return t.first.Len() + t.others.Len() }

// Copy returns a copy that must not be changed, in O(1).
func (t *reportTree) Copy() reportTree {
	return reportTree{first: t.first.Copy(), others: t.others.Clone(), otherLocks: t.otherLocks.Clone(), waits: t.waits.Clone()}
}

// Get returns the report with a key, or nil.
func (t *reportTree) Get(k ReportKey) *Report {
	r, _ := t.first.Get(k.Ino)
	if r != nil && r.ReportKey != k {
		r, _ = t.others.Get(&Report{ReportKey: k})
	}
	return r
}

// Next returns the first report of the key's resource from the key on, or nil.
func (t *reportTree) Next(k ReportKey) (next *Report) {
	t.ScanFrom(k, func(r *Report) bool {
		next = r
		return false
	})
	return next
}

// Set stores a report in place of one with the same key.
func (t *reportTree) Set(r *Report) {
	if t.unlistWait(r.ReportKey); r.Kind == ReportWait {
		t.waits.ReplaceOrInsert(r.byMode())
	}
	switch first, _ := t.first.Get(r.Ino); {
	case first == nil || first.ReportKey == r.ReportKey:
		t.first.Set(r.Ino, r)
	case first.compare(r.ReportKey) < 0:
		t.setOther(r)
	default:
		t.setOther(first)
		t.first.Set(r.Ino, r)
	}
}

// Delete removes the report with a key and returns it, or nil if there is none.
func (t *reportTree) Delete(k ReportKey) *Report {
	t.unlistWait(k)
	first, _ := t.first.Get(k.Ino)
	if first == nil {
		return nil
	}
	if first.ReportKey != k {
		return t.deleteOther(&Report{ReportKey: k})
	}
	var next *Report
	t.others.AscendGreaterOrEqual(first, func(r *Report) bool {
		next = r
		return false
	})
	if next == nil || next.Ino != k.Ino {
		t.first.Delete(k.Ino)
	} else {
		t.deleteOther(next)
		t.first.Set(k.Ino, next)
	}
	return first
}

// unlistWait takes the report with a key out of waits.
func (t *reportTree) unlistWait(k ReportKey) {
	if t.waits.Len() == 0 {
		return
	}
	if r := t.Get(k); r != nil && r.Kind == ReportWait {
		t.waits.Delete(r.byMode())
	}
}

func (t *reportTree) setOther(r *Report) {
	if old, _ := t.others.ReplaceOrInsert(r); !r.IsWait() {
		t.otherLocks.ReplaceOrInsert(r)
	} else if old != nil {
		t.otherLocks.Delete(old)
	}
}

func (t *reportTree) deleteOther(key *Report) *Report {
	t.otherLocks.Delete(key)
	r, _ := t.others.Delete(key)
	return r
}

// ScanLocks is ScanResource without the waits.
func (t *reportTree) ScanLocks(ino uint64, yield func(*Report) bool) {
	if first, ok := t.first.Get(ino); ok && (first.IsWait() || yield(first)) {
		t.otherLocks.AscendGreaterOrEqual(first, func(r *Report) bool { return r.Ino == ino && yield(r) })
	}
}

// ScanFrom yields the reports of the key's resource from the key on, until yield returns false.
func (t *reportTree) ScanFrom(k ReportKey, yield func(*Report) bool) {
	from, _ := t.first.Get(k.Ino)
	switch {
	case from == nil:
		return
	case from.compare(k) < 0:
		from = &Report{ReportKey: k}
	case !yield(from):
		return
	}
	t.others.AscendGreaterOrEqual(from, func(r *Report) bool { return r.Ino == k.Ino && yield(r) })
}

// ScanResource yields the reports of a resource in order, until yield returns false.
func (t *reportTree) ScanResource(ino uint64, yield func(*Report) bool) {
	t.ScanFrom(ReportKey{Ino: ino}, yield)
}

// Scan yields all reports in order, until yield returns false.
func (t *reportTree) Scan(yield func(*Report) bool) {
	next, _ := t.others.Min() // saves a search for each resource with one report
	t.first.Scan(func(ino uint64, first *Report) bool {
		wantsMore := yield(first)
		if wantsMore && next != nil && next.Ino == ino {
			t.others.AscendGreaterOrEqual(first, func(r *Report) bool {
				if r.Ino != ino {
					next = r
					return false
				}
				wantsMore = yield(r)
				return wantsMore
			})
		}
		return wantsMore
	})
}
