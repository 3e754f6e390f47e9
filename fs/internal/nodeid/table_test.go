package nodeid

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestNodeIDsAreForgotten(t *testing.T) {
	table := Table[string]{Memory: memory.NewLedger(quota.Limit{Total: nodeBytes})}
	add := func() uint64 {
		id, err := table.Add(ControlBit, "status", &fuse.InHeader{}, "")
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	a := add()
	if again := add(); again != a {
		t.Fatalf("the same node has ids %#x and %#x", a, again)
	}
	table.Forget(a, 1)
	if _, ok := table.Get(a); !ok {
		t.Fatal("the node was freed while the kernel still had a reference")
	}
	table.Forget(a, 1)
	if _, ok := table.Get(a); ok || len(table.ids) != 0 {
		t.Fatal("the node was not freed after the last FORGET")
	}
	if b := add(); b == a {
		t.Fatalf("id %#x was given out again", a)
	}
	table.Forget(1<<61|99, 5) // forgetting an unknown ID is harmless
}

// TestOldNamesAreDroppedAfterBurstOfLookups checks that all names beyond the limit are evicted from
// the kernel's cache, even if many lookups arrive before the invalidation queue gets to run.
func TestOldNamesAreDroppedAfterBurstOfLookups(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const kept, lookups = 10, 500
		table := Table[string]{Memory: memory.NewLedger(quota.Limit{Total: 1 << 20, PerUser: 8 * kept * nodeBytes})}
		dropped := 0
		q := invalidation.New(func(*invalidation.Invalidation) { dropped++ })
		defer q.Close()
		for i := range lookups {
			if _, err := table.Add(ControlBit, strconv.Itoa(i), &fuse.InHeader{}, strconv.Itoa(i)); err != nil {
				t.Fatal(err)
			}
			table.DropOldNames(q)
		}
		q.Start()
		synctest.Wait()
		if dropped != lookups-kept {
			t.Errorf("%d of %d names were dropped, want all but %d", dropped, lookups, kept)
		}
	})
}

func TestOldNamesAreDroppedInBatches(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const kept, surplus = 10 * dropRatio, 100
		table := Table[int]{Memory: memory.NewLedger(quota.Limit{Total: 1 << 30, PerUser: 8 * kept * nodeBytes})}
		dropped, batches := 0, 0
		q := invalidation.New(func(*invalidation.Invalidation) { dropped++ })
		defer q.Close()
		q.Start()
		for lookups := 1; lookups <= kept+surplus; lookups++ {
			if _, err := table.Add(AliasBit, lookups, &fuse.InHeader{}, strconv.Itoa(lookups)); err != nil {
				t.Fatal(err)
			}
			droppedBefore := dropped
			table.DropOldNames(q)
			synctest.Wait()
			if dropped > droppedBefore {
				batches++
			}
			if cached := lookups - dropped; cached > kept {
				t.Fatalf("%d names are cached, want at most %d", cached, kept)
			}
		}
		if batches != 10 {
			t.Errorf("%d lookups beyond the limit caused %d batches of evictions, want 10", surplus, batches)
		}
	})
}

func TestCachedNamesPerFileAreLimited(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const lookups = 500
		table := Table[int]{Memory: memory.NewLedger(quota.Limit{Total: 1 << 30, PerUser: 1 << 30}), FileOf: func(int) uint64 { return 7 }}
		var dropped []string
		q := invalidation.New(func(v *invalidation.Invalidation) { dropped = append(dropped, v.Name) })
		defer q.Close()
		for i := range lookups {
			id, err := table.Add(AliasBit, i, &fuse.InHeader{}, strconv.Itoa(i))
			if err != nil {
				t.Fatal(err)
			}
			if table.DropOldNames(q); i == 0 {
				table.CountOpen(id, 1)
			}
		}
		q.Start()
		synctest.Wait()
		if want := lookups - maxNamesOfFile - 1; len(dropped) != want || dropped[0] != "1" {
			t.Errorf("dropped %v, want %d names, and not the open one", dropped, want)
		}
	})
}

// TestOpenNamesAreNotEvicted checks that the name of an open file stays cached until the file is
// closed. In the meantime, the table must not reconsider that name for eviction on every lookup.
func TestOpenNamesAreNotEvicted(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const kept, opened = 10, 50
		table := Table[int]{Memory: memory.NewLedger(quota.Limit{Total: 1 << 20, PerUser: 8 * kept * nodeBytes})}
		dropped := 0
		q := invalidation.New(func(*invalidation.Invalidation) { dropped++ })
		defer q.Close()
		q.Start()
		lookUp := func(node int) uint64 {
			id, err := table.Add(AliasBit, node, &fuse.InHeader{}, strconv.Itoa(node))
			if err != nil {
				t.Fatal(err)
			}
			table.DropOldNames(q)
			synctest.Wait()
			return id
		}

		ids := make([]uint64, opened)
		for i := range ids {
			ids[i] = lookUp(i)
			table.CountOpen(ids[i], 1)
		}
		if dropped != 0 || len(table.names) != kept {
			t.Fatalf("while all are open: %d names evicted and %d candidates, want 0 and %d", dropped, len(table.names), kept)
		}

		for _, id := range ids {
			table.CountOpen(id, -1)
		}
		for range opened {
			lookUp(0)
		}
		if dropped != opened-kept {
			t.Errorf("%d of %d closed names were dropped, want all but %d", dropped, opened, kept)
		}
	})
}

func TestOldNamesAreDroppedAfterAReload(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const kept = 10
		limit := quota.Limit{Total: 1 << 20, PerUser: 8 * kept * nodeBytes}
		before, after := Table[int]{Memory: memory.NewLedger(limit)}, Table[int]{Memory: memory.NewLedger(limit)}
		for i := range kept + 2 {
			if _, err := before.Add(AliasBit, i, &fuse.InHeader{}, strconv.Itoa(i)); err != nil {
				t.Fatal(err)
			}
		}
		before.Each(after.Restore)
		after.ImportNames(before.ExportNames())
		dropped := ""
		q := invalidation.New(func(v *invalidation.Invalidation) { dropped += v.Name })
		defer q.Close()
		after.DropOldNames(q)
		q.Start()
		synctest.Wait()
		if dropped != "01" {
			t.Errorf("dropped names = %q, want the two oldest", dropped)
		}
	})
}
