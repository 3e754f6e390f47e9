package lockd

import (
	"slices"
	"testing"
)

func TestLockIsFoundByItsRequesterAndOpenerUntilItIsDropped(t *testing.T) {
	const shell, flock, heir = 10, 11, 12
	c := newTestCore()
	pl := newProcessLocks(c.core, nil, c.newTable(), nil)
	mustFind := func(want int, pids ...uint32) {
		t.Helper()
		if got := len(slices.Collect(pl.reportedLocksOf(pids))); got != want {
			t.Errorf("found %d locks of the processes %v, want %d", got, pids, want)
		}
	}

	l := &Lock{reportID: 1}
	pl.indexByProcess(l, flock, shell)
	mustFind(1, flock)
	mustFind(1, shell)
	mustFind(1, flock, shell)

	pl.indexByProcess(l, heir, 0)
	mustFind(0, flock)
	mustFind(1, heir)

	pl.drop(l)
	mustFind(0, shell, flock, heir)
	if left := pl.requesters(); len(left) > 0 {
		t.Errorf("processes in the index = %v, want none", left)
	}
}
