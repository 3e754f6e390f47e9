package fs

import (
	"testing"
	"unsafe"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

func TestHandles(t *testing.T) {
	table := handleTable{memory: memory.NewLedger(quota.Limit{})}
	a, b := table.add("a", 0), table.add("b", 0)
	if a == 0 || b == 0 || a == b {
		t.Fatalf("ids %d, %d", a, b)
	}
	if table.get(a) != "a" || table.get(b) != "b" || len(table.all()) != 2 {
		t.Fatal("files are not found by their ids")
	}
	if table.remove(a) != "a" || table.remove(a) != nil || table.get(a) != nil {
		t.Fatal("an id lives on after its removal")
	}
	c := table.add("c", 0)
	if c == a || table.get(a) != nil || table.get(c) != "c" {
		t.Fatalf("id %d was given out again", a)
	}
	for _, id := range []uint64{0, 1, 1 << 63, ^uint64(0)} {
		if table.get(id) != nil || table.remove(id) != nil {
			t.Errorf("id %d leads to a file", id)
		}
	}
	if len(table.all()) != 2 {
		t.Errorf("%d files left", len(table.all()))
	}
}

// A held lock needs a handle. The next size that the allocator has is 288 bytes.
func TestHandleIsSmall(t *testing.T) {
	if size := unsafe.Sizeof(handle{}); size > 256 {
		t.Errorf("a handle has %d bytes, want at most 256", size)
	}
}
