package fs

import (
	"slices"
	"testing"
	"unsafe"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

// namedFile is an open file of no particular kind.
type namedFile struct {
	openFile
	name string
}

func (namedFile) fixedBytes() int { return fileBytes }

func TestHandles(t *testing.T) {
	table := handleTable{memory: memory.NewLedger(quota.Limit{})}
	a, b := table.add(namedFile{name: "a"}, 0), table.add(namedFile{name: "b"}, 0)
	if a == 0 || b == 0 || a == b {
		t.Fatalf("IDs = %d and %d, want them distinct and nonzero", a, b)
	}
	if table.get(a) != (namedFile{name: "a"}) || table.get(b) != (namedFile{name: "b"}) || len(table.all()) != 2 {
		t.Fatal("files are not found by their ids")
	}
	if table.remove(a) != (namedFile{name: "a"}) || table.remove(a) != nil || table.get(a) != nil {
		t.Fatal("an ID is still valid after its removal")
	}
	c := table.add(namedFile{name: "c"}, 0)
	if c == a || table.get(a) != nil || table.get(c) != (namedFile{name: "c"}) {
		t.Fatalf("id %d was given out again", a)
	}
	for _, id := range []uint64{0, 1, 1 << 63, ^uint64(0)} {
		if table.get(id) != nil || table.remove(id) != nil {
			t.Errorf("unknown ID %d refers to a file", id)
		}
	}
	if len(table.all()) != 2 {
		t.Errorf("table has %d files, want 2", len(table.all()))
	}
}

// The table must keep finding the remaining handles of a resource as others are removed from the
// middle, the front and the end of the resource's list.
func TestHandlesAreFoundByResource(t *testing.T) {
	table := handleTable{memory: memory.NewLedger(quota.Limit{})}
	other := &handle{ino: 8}
	table.add(other, 0)
	var ids []uint64
	var open []*handle
	for range 4 {
		h := &handle{ino: 7}
		ids, open = append(ids, table.add(h, 0)), slices.Insert(open, 0, h)
	}
	for _, i := range []int{1, 3, 0, 2} {
		closed := table.remove(ids[i])
		table.add(namedFile{name: "in the free slot"}, 0)
		open = slices.DeleteFunc(open, func(h *handle) bool { return h == closed })
		if !slices.Equal(table.ofResource(7), open) || !slices.Equal(table.ofResource(8), []*handle{other}) {
			t.Fatalf("after the close of handle %d: %d handles, want %d", i, len(table.ofResource(7)), len(open))
		}
	}
	if len(table.listHeads) != 1 {
		t.Errorf("%d resources have a list, want 1", len(table.listHeads))
	}
}

// A handle must fit in 288 bytes, because every held lock needs one, and the allocator would round
// anything larger up to at least 288 bytes.
func TestHandleIsSmall(t *testing.T) {
	if size := unsafe.Sizeof(handle{}); size > 288 {
		t.Errorf("a handle has %d bytes, want at most 288", size)
	}
}
