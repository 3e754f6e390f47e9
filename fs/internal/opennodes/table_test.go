package opennodes

import (
	"maps"
	"testing"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

const (
	ino       = 7
	userLimit = 4000
)

// openedBy returns a table in which the given users have opened the test file, in order.
func openedBy(uids ...uint32) *Table {
	o := &Table{Memory: memory.NewLedger(quota.Limit{Total: 1 << 20, PerUser: userLimit})}
	for _, uid := range uids {
		o.Add(ino, uid, false)
	}
	return o
}

func endedWith(bytes int) DeletedNode {
	n := &state.Node{Ino: ino}
	n.SetContents(state.Contents{Value: make([]byte, bytes)})
	return DeletedNode{Node: n}
}

func expect(t *testing.T, o *Table, kept *state.Node, charges map[uint32]int) {
	t.Helper()
	if got := o.Memory.ByUser(); o.Removed(ino) != kept || !maps.Equal(got, charges) {
		t.Errorf("kept %p with the charges %v, want %p with %v", o.Removed(ino), got, kept, charges)
	}
}

func TestCopyIsChargedToAReaderWithMemory(t *testing.T) {
	o, e := openedBy(1, 2), endedWith(100)
	o.Memory.Add(1, userLimit)
	o.NoteDeletion(e)
	expect(t, o, e.Node, map[uint32]int{1: userLimit, 2: 100})
	next := openedBy(1, 2)
	next.Import(o.Export(nil)[0])
	expect(t, next, e.Node, map[uint32]int{2: 100})
	o.Remove(ino, 2)
	expect(t, o, nil, map[uint32]int{1: userLimit})
}

func TestUserIsChargedOnlyWhileFileIsOpen(t *testing.T) {
	o, e := openedBy(1, 2, 2), endedWith(100)
	o.Remove(ino, 1)
	o.NoteDeletion(e)
	o.Add(ino, 3, false)
	o.Remove(ino, 2)
	expect(t, o, e.Node, map[uint32]int{2: 100})
	o.Remove(ino, 2)
	expect(t, o, e.Node, map[uint32]int{3: 100})
	o.Remove(ino, 3)
	expect(t, o, nil, nil)
	if len(o.counts)+len(o.others) != 0 {
		t.Errorf("descriptor counts after the last close = %v and %v, want none", o.counts, o.others)
	}
}

// An open node can be deleted twice, because a host can restore it to the replicated state and
// modify it in between. If the newer copy exceeds the memory limit, the Table must not keep the
// stale one.
func TestOldCopyIsDroppedIfTheNewOneDoesNotFit(t *testing.T) {
	o := openedBy(1)
	o.NoteDeletion(endedWith(100))
	o.NoteDeletion(endedWith(userLimit))
	expect(t, o, nil, nil)
}
