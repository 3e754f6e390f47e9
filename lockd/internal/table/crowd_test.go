package table

import (
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
)

// TestCrowdIsNotifiedOnceForEachMode checks that a crowd of holders is not notified of every
// request that it blocks. Only the first request in each mode causes Blocking events. The test runs
// twice: with requests for the locked file, and with requests for its directory.
func TestCrowdIsNotifiedOnceForEachMode(t *testing.T) {
	const dir, file, crowd = 2, 3, maxRenotifiedBlockers + 1
	for _, target := range []uint64{dir, file} {
		tab, _ := newCachedTable(t, 2)
		seq := uint64(100)
		countNotices := func(ino uint64, mode queue.Mode) int {
			tab.Request(&Lock{Ino: ino}, mode, 0, OwnLocks{})
			return len(slices.DeleteFunc(grantAll(tab, &seq), func(e Event) bool { return e.Kind != Blocking }))
		}
		for range crowd {
			countNotices(file, queue.CW)
		}
		var got []int
		for _, mode := range []queue.Mode{queue.EX, queue.EX, queue.PR, queue.PR, queue.EX} {
			got = append(got, countNotices(target, mode))
		}
		if want := []int{crowd, 0, crowd, 0, 0}; !slices.Equal(got, want) {
			t.Errorf("the requests for inode %d cause %v notices, want %v", target, got, want)
		}
	}
}

func TestCrowdLeavesTheTokenIndexWithItsSession(t *testing.T) {
	const file = 3
	tab, _ := newCachedTable(t, 2)
	seq := uint64(100)
	for range fewHolders + 1 {
		tab.Request(&Lock{Ino: file}, queue.PR, 0, OwnLocks{})
		grantAll(tab, &seq)
	}
	if len(tab.byToken) == 0 {
		t.Fatal("no lock of the crowd is indexed by its token")
	}

	tab.EndSession()
	if len(tab.byToken) != 0 {
		t.Errorf("%d tokens are still indexed after the session has ended, want none", len(tab.byToken))
	}
}
