package table

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestManyUnusedLocksAreReleasedInBatches checks that a hundred thousand unused locks are released
// in batches, so that a request never waits behind more than one batch.
func TestManyUnusedLocksAreReleasedInBatches(t *testing.T) {
	const locks = 100_000
	tree := fakeTree{1: 0}
	for ino := range uint64(locks) {
		tree[ino+2] = 1
	}
	tab := New(Config{Tree: tree, MaxIdle: 2 * locks})
	tab.StartSession(7, 0)
	var seq uint64
	for ino := range uint64(locks) {
		tab.ApplyChange(state.Change{Kind: state.HostGranted, Session: 7, Ino: ino + 2, Mode: queue.EX, GrantSeq: ino + 1})
	}

	now := int64(4 * time.Second)
	lowered := 0
	for ticks := 0; lowered < locks; ticks++ {
		if ticks > locks/minReleaseBatch+locks/lowerChecksPerTick+10 {
			t.Fatalf("%d of %d locks are lowered after %d ticks", lowered, locks, ticks)
		}
		now += int64(25 * time.Millisecond)
		tab.Tick(now)
		waiting := tab.output.Proposals
		tab.Tick(now) // proposes nothing more until the results arrive
		if n := len(tab.output.Proposals); n != len(waiting) || n > minReleaseBatch {
			t.Fatalf("%d commands after one Tick and %d after another, want a single batch", len(waiting), n)
		}
		for _, cmd := range waiting {
			if op, ok := cmd.Op.(*statepb.Command_Release); !ok || op.Release.Keep != uint32(queue.None) {
				t.Fatalf("proposed %v, want a complete release", cmd)
			}
		}
		lowered += len(waiting)
		if lowered < locks && !tab.NeedsTick() {
			t.Fatalf("after %d locks NeedsTick is false", lowered)
		}
		grantAll(tab, &seq)
	}
	if err := tab.Check(); err != nil {
		t.Fatal(err)
	}
}
