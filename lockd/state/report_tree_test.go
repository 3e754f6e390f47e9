package state

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/property"
)

func TestReportTreeAndItsCopiesAgreeWithMaps(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		tree, model := newReportTree(), map[ReportKey]*Report{}
		number := rapid.Uint64Range(1, 5)
		for range 200 {
			earlierTree, earlierModel := tree.Copy(), maps.Clone(model)
			k := ReportKey{Ino: number.Draw(t, "ino"), Session: number.Draw(t, "session"), ID: number.Draw(t, "id")}
			got, want := tree.Get(k), model[k]
			if rapid.Bool().Draw(t, "set") {
				kind := ReportKind(rapid.IntRange(1, 2).Draw(t, "kind"))
				model[k] = &Report{ReportKey: k, ReportDetails: &ReportDetails{WaitDetails: &noWaitDetails, Kind: kind}}
				tree.Set(model[k])
			} else {
				got = tree.Delete(k)
				delete(model, k)
			}
			if got != want {
				t.Fatalf("%v had %v, want %v", k, got, want)
			}
			checkReportTree(t, &tree, model, k.Ino)
			checkReportTree(t, &earlierTree, earlierModel, k.Ino)
		}
	})
}

func TestReportedTryLockIsNotABlockedWait(t *testing.T) {
	v := View{reports: newReportTree()}
	for id, flags := range []queue.Flags{queue.NoQueue, 0} {
		details := &ReportDetails{WaitDetails: &WaitDetails{WaitsAt: 2}, Kind: ReportWait, Mode: queue.EX, Flags: flags}
		v.reports.Set(&Report{ReportKey: ReportKey{Ino: 2, Session: 1, ID: uint64(id + 1)}, ReportDetails: details})
	}
	if got := maps.Collect(v.WaitsBlockedBy(2, 9, queue.PR))[queue.EX]; got == nil || got.ID != 2 {
		t.Errorf("the blocked wait is %v, want the one behind the try-lock", got)
	}
}

func checkReportTree(t *rapid.T, tree *reportTree, model map[ReportKey]*Report, ino uint64) {
	want := slices.SortedFunc(maps.Values(model), func(a, b *Report) int { return a.compare(b.ReportKey) })
	if got := slices.Collect(tree.Scan); !slices.Equal(got, want) || tree.Len() != len(want) {
		t.Fatalf("%d reports: %v, want %v", tree.Len(), got, want)
	}
	want = slices.DeleteFunc(want, func(r *Report) bool { return r.Ino != ino })
	if got := slices.Collect(func(yield func(*Report) bool) { tree.ScanResource(ino, yield) }); !slices.Equal(got, want) {
		t.Fatalf("reports of %d: %v, want %v", ino, got, want)
	}
	if tree.otherLocks == nil {
		return
	}
	want = slices.DeleteFunc(want, (*Report).IsWait)
	if got := slices.Collect(func(yield func(*Report) bool) { tree.ScanLocks(ino, yield) }); !slices.Equal(got, want) {
		t.Fatalf("locks of %d: %v, want %v", ino, got, want)
	}
}
