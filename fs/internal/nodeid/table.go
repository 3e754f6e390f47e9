package nodeid

import (
	"cmp"
	"slices"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// Table assigns node ids to nodes that are not in the tree: aliases and control nodes. A node keeps
// its id for as long as the kernel knows it. The kernel forgets unused nodes only when the machine
// lacks memory, so it is made to drop the oldest ones: see DropOldNames.
type Table[T comparable] struct {
	FileOf func(T) uint64 // the file that a node belongs to, or 0; nil if OfFile is not needed
	Memory *memory.Ledger

	mu     sync.Mutex
	last   uint64
	ids    map[T]uint64
	nodes  map[uint64]*countedNode[T]
	byFile map[uint64][]uint64 // ids in ascending order, by the result of FileOf
	// of the first LOOKUPs, the oldest first; the kernel may have forgotten some
	names        []nodeName
	surplusNames []nodeName // see maxNamesOfFile
}

// nodeBytes is the client memory of a node that the kernel knows, without its name.
const nodeBytes = 448

// nodeName is a name under which the kernel has got a node.
type nodeName struct {
	id, parent uint64
	name       string
}

// countedNode is a node that the kernel knows.
type countedNode[T comparable] struct {
	node           T
	name           nodeName      // of the first LOOKUP; may be empty after a reload
	lookups        uint64        // LOOKUPs that the kernel has not forgotten yet
	opens          int32         // handles
	isDropDeferred bool          // its name has left Table.names until the last handle is closed
	charge         memory.Charge // to the user that looked it up first
}

// Add counts a LOOKUP of a node and returns its id, which has the given bit. It fails if the node
// is new and the user gets no memory for it.
func (t *Table[T]) Add(bit uint64, node T, h *fuse.InHeader, name string) (uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.init()
	id, ok := t.ids[node]
	if !ok {
		charge := memory.Charge{UID: h.Uid}
		if err := t.Memory.TrySet(&charge, nodeBytes+len(name)); err != nil {
			return 0, err
		}
		t.last++
		id = bit | t.last
		t.set(id, node)
		t.nodes[id].charge = charge
		if name != state.ControlName { // the daemon's own calls use it
			t.nodes[id].name = nodeName{id, h.NodeId, name}
			t.names = append(t.names, t.nodes[id].name)
		}
		t.noteSurplus(node)
	}
	t.nodes[id].lookups++
	return id, nil
}

// noteSurplus notes the name that a new node has pushed out of the newest ones of its file. The
// caller holds mu.
func (t *Table[T]) noteSurplus(node T) {
	if t.FileOf == nil {
		return
	}
	if ids := t.byFile[t.FileOf(node)]; len(ids) > maxNamesOfFile {
		if n := t.nodes[ids[len(ids)-maxNamesOfFile-1]]; n.opens == 0 && n.name.id != 0 {
			t.surplusNames = append(t.surplusNames, n.name)
		}
	}
}

// CountOpen counts a handle of a node that is opened (1) or closed (-1).
func (t *Table[T]) CountOpen(id uint64, by int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	if n == nil {
		return
	}
	n.opens += int32(by)
	if n.opens == 0 && n.isDropDeferred {
		t.names, n.isDropDeferred = append(t.names, n.name), false
	}
}

const (
	// maxKeptNames is how many names of one table the kernel may keep without using them. Under a
	// low limit of client memory they are fewer, so that they take at most an eighth of a user's.
	maxKeptNames = 1 << 16
	// maxNamesOfFile is how many of them may belong to one file. Each change of the file
	// invalidates them all, and a program that counts its time limit down makes a new alias each
	// time.
	maxNamesOfFile = 64
	// dropsPerLookup is how many old names a LOOKUP looks at.
	dropsPerLookup = 4
)

// DropOldNames follows each LOOKUP. If there are too many names, it makes the kernel drop some of
// the oldest, and so forget their nodes. The name of a handle stays, since programs find it in
// /proc.
func (t *Table[T]) DropOldNames(q *invalidation.Queue) {
	kept := min(maxKeptNames, int(t.Memory.Limit().PerUser/nodeBytes/8))
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, old := range t.surplusNames {
		// or else when it is among the oldest
		q.DropUnused(invalidation.Name{Parent: old.parent, Name: old.name})
	}
	t.surplusNames = nil
	for i := 0; i < dropsPerLookup && len(t.names) > kept; i++ {
		switch old, n := t.names[0], t.nodes[t.names[0].id]; {
		case n == nil:
		case n.opens > 0:
			n.isDropDeferred = true
		case !q.DropUnused(invalidation.Name{Parent: old.parent, Name: old.name}):
			return
		}
		t.names = t.names[1:]
	}
}

// init makes the maps. The caller holds mu.
func (t *Table[T]) init() {
	if t.ids == nil {
		t.ids, t.nodes = make(map[T]uint64), make(map[uint64]*countedNode[T])
	}
}

// set gives a node an id. The caller holds mu.
func (t *Table[T]) set(id uint64, node T) {
	t.nodes[id] = &countedNode[T]{node: node}
	t.index(id, node)
}

// index makes an id findable by its node and by its file. After Replace, two ids may have equal
// nodes; LOOKUPs then get the one that was indexed last. The caller holds mu.
func (t *Table[T]) index(id uint64, node T) {
	t.ids[node] = id
	if t.FileOf == nil || t.FileOf(node) == 0 {
		return
	}
	if t.byFile == nil {
		t.byFile = make(map[uint64][]uint64)
	}
	file := t.FileOf(node)
	i, _ := slices.BinarySearch(t.byFile[file], id)
	t.byFile[file] = slices.Insert(t.byFile[file], i, id)
}

// unindex undoes index. The caller holds mu.
func (t *Table[T]) unindex(id uint64, node T) {
	if t.ids[node] == id {
		delete(t.ids, node)
	}
	if t.FileOf == nil || t.FileOf(node) == 0 {
		return
	}
	file := t.FileOf(node)
	i, _ := slices.BinarySearch(t.byFile[file], id)
	if rest := slices.Delete(t.byFile[file], i, i+1); len(rest) > 0 {
		t.byFile[file] = rest
	} else {
		delete(t.byFile, file)
	}
}

// Replace makes an id stand for another node, if the kernel still knows the id.
func (t *Table[T]) Replace(id uint64, node T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[id]; n != nil {
		t.unindex(id, n.node)
		n.node = node
		t.index(id, node)
	}
}

// Each calls yield for every node. It returns the counter of the ids.
func (t *Table[T]) Each(yield func(id uint64, node T, lookups uint64)) (last uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, n := range t.nodes {
		yield(id, n.node, n.lookups)
	}
	return t.last
}

// Restore adds a node that each has yielded in the daemon before.
func (t *Table[T]) Restore(id uint64, node T, lookups uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.init()
	t.set(id, node)
	t.nodes[id].lookups = lookups
}

// NameHandover is the name under which the kernel has a node.
type NameHandover struct {
	ID, Parent uint64
	Name       string
}

// ExportNames returns the names that the next daemon may have to drop, the oldest first.
func (t *Table[T]) ExportNames() (names []NameHandover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, n := range t.nodes {
		if n.name.id != 0 {
			names = append(names, NameHandover{ID: id, Parent: n.name.parent, Name: n.name.name})
		}
	}
	slices.SortFunc(names, func(a, b NameHandover) int { return cmp.Compare(a.ID, b.ID) })
	return names
}

// ImportNames follows the calls of Restore. Without it, each reload would leave the kernel with
// another maxKeptNames nodes that nothing drops.
func (t *Table[T]) ImportNames(names []NameHandover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, x := range names {
		if n := t.nodes[x.ID]; n != nil {
			n.name = nodeName{x.ID, x.Parent, x.Name}
			t.names = append(t.names, n.name)
		}
	}
}

// RestoreCounter sets the counter of the ids to the one that Each returned in the daemon before.
func (t *Table[T]) RestoreCounter(last uint64) { t.last = last }

// Get returns the node of an id, if the kernel still knows it.
func (t *Table[T]) Get(id uint64) (node T, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, ok := t.nodes[id]
	if ok {
		node = n.node
	}
	return node, ok
}

// AddLookup counts one more LOOKUP of an id. It returns false if the kernel does not know the id
// any longer.
func (t *Table[T]) AddLookup(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, ok := t.nodes[id]
	if ok {
		n.lookups++
	}
	return ok
}

// Forget answers FORGET. It drops the id once the kernel has forgotten all its LOOKUPs.
func (t *Table[T]) Forget(id, lookups uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, ok := t.nodes[id]
	if !ok {
		return
	}
	n.lookups -= min(lookups, n.lookups)
	if n.lookups > 0 {
		return
	}
	t.Memory.Set(&n.charge, 0)
	delete(t.nodes, id)
	t.unindex(id, n.node)
}

// OfFile returns the ids of the nodes that belong to a file.
func (t *Table[T]) OfFile(file uint64) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.byFile[file])
}
