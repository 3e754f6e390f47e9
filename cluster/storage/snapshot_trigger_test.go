package storage

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestLargeStateHasFewerSnapshots(t *testing.T) {
	for size, want := range map[int64]int{0: 100, 1000: 100, 8000: 800} {
		trigger := snapshotTrigger{limits: Limits{Entries: 100, Bytes: 1000}, wanted: make(chan struct{}, 1)}
		trigger.setLast(&raft.SnapshotMeta{Size: size})
		entries := 0
		for ; len(trigger.wanted) == 0; entries++ {
			trigger.addEntries(1, 1)
		}
		if entries != want {
			t.Errorf("a snapshot of %d bytes is followed by one after %d entries, want %d", size, entries, want)
		}
	}
}
