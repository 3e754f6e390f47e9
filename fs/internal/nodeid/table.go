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

// Table assigns node IDs to nodes that are not in the tree: aliases, and the files and directories
// of .lockfs. A node keeps its ID for as long as the kernel references it. The kernel normally
// forgets unused nodes only under memory pressure. To keep the table small, DropOldNames asks it to
// evict the oldest nodes.
type Table[T comparable] struct {
	FileOf func(T) uint64 // returns the file that a node belongs to, or 0; needed only for OfFile
	Memory *memory.Ledger

	mu     sync.Mutex
	last   uint64
	ids    map[T]uint64
	nodes  map[uint64]*countedNode[T]
	byFile map[uint64][]uint64 // IDs in ascending order, keyed by FileOf
	// names lists the name under which each node was first looked up, oldest first. The kernel may
	// already have forgotten some of these nodes.
	names        []nodeName
	surplusNames []nodeName // names to evict because of maxNamesOfFile
}

// nodeBytes is the memory charged to a user for each node, in addition to the length of its name.
const nodeBytes = 448

// nodeName is a directory entry under which the kernel has looked up a node.
type nodeName struct {
	id, parent uint64
	name       string
}

// countedNode is a node that the kernel references, with its reference counts.
type countedNode[T comparable] struct {
	node           T
	name           nodeName           // from the first LOOKUP; may be empty after a reload
	secondName     *invalidation.Name // see NoteSecondName; usually nil
	lookups        uint64             // LOOKUPs that the kernel has not forgotten yet
	opens          int32              // open handles
	isDropDeferred bool               // taken off Table.names until the last handle is closed
	charge         memory.Charge      // charged to the user who first looked it up
}

// Add increments a node's lookup count and returns its ID. If the node is new, Add assigns an ID
// that has the given bit set, which marks the kind of node. Add fails if a new node would exceed
// the user's memory limit.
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
		if name != state.ControlName { // never evict .lockfs, which the daemon's own calls use
			t.nodes[id].name = nodeName{id, h.NodeId, name}
			t.names = append(t.names, t.nodes[id].name)
		}
		t.noteSurplus(node)
	}
	t.nodes[id].lookups++
	return id, nil
}

// noteSurplus limits how many aliases and other names of one file the kernel caches. It is called
// for each new FUSE node. If the node's file has more than maxNamesOfFile names, noteSurplus
// schedules an older one for eviction. The caller holds mu.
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

// CountOpen adjusts a node's count of open handles. Pass 1 for an open and -1 for a close.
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

// IsOpen reports whether a node has open handles.
func (t *Table[T]) IsOpen(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	return n != nil && n.opens > 0
}

const (
	// maxKeptNames limits how many of a Table's names the kernel keeps cached, not counting those
	// of open files. DropOldNames lowers the limit if the names would take more than an eighth of
	// the per-user memory limit.
	maxKeptNames = 1 << 16
	// maxNamesOfFile limits how many aliases and other names of one file the kernel keeps cached,
	// because every change to the file invalidates them all. Aliases can pile up quickly. For
	// example, an alias can specify a timeout, so a program that retries with a decreasing timeout
	// creates a new alias each time.
	maxNamesOfFile = 64
	// A full table evicts one of every dropRatio names in a batch. An eviction locks the name's
	// directory and drops its cached attributes, so one after each LOOKUP would delay the next.
	dropRatio = 256
	// maxDropsPerLookup limits the work after many open files were closed.
	maxDropsPerLookup = 512
)

// DropOldNames asks the kernel to evict its oldest directory entries for the table's nodes, if it
// has too many. The kernel then sends FORGET for those nodes. The entries of open files are kept,
// so that /proc still shows their paths correctly. DropOldNames must be called after each LOOKUP.
func (t *Table[T]) DropOldNames(q *invalidation.Queue) {
	kept := min(maxKeptNames, int(t.Memory.Limit().PerUser/nodeBytes/8))
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, old := range t.surplusNames {
		// If the queue is full, the name is evicted later, when it is among the oldest.
		t.drop(q, old)
	}
	t.surplusNames = nil

	if len(t.names) <= kept {
		return
	}
	target := kept - kept/dropRatio
	for i := 0; i < maxDropsPerLookup && len(t.names) > target; i++ {
		switch old, n := t.names[0], t.nodes[t.names[0].id]; {
		case n == nil:
		case n.opens > 0:
			n.isDropDeferred = true
		case !t.drop(q, old):
			return
		}
		t.names = t.names[1:]
	}
}

// drop asks the kernel to evict a node's names, and returns false if the queue is full. The caller
// holds mu.
func (t *Table[T]) drop(q *invalidation.Queue, old nodeName) bool {
	if !q.DropUnused(invalidation.Name{Parent: old.parent, Name: old.name}) {
		return false
	}
	n := t.nodes[old.id]
	if n == nil || n.secondName == nil {
		return true
	}
	return q.DropUnused(*n.secondName)
}

// NoteSecondName records that the kernel has looked up a node under another name too. The kernel
// forgets the node only after both names have been evicted.
func (t *Table[T]) NoteSecondName(id uint64, name invalidation.Name) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[id]; n != nil {
		n.secondName = &name
	}
}

// init allocates the maps on first use. The caller holds mu.
func (t *Table[T]) init() {
	if t.ids == nil {
		t.ids, t.nodes = make(map[T]uint64), make(map[uint64]*countedNode[T])
	}
}

// set registers a node under an ID. The caller holds mu.
func (t *Table[T]) set(id uint64, node T) {
	t.nodes[id] = &countedNode[T]{node: node}
	t.index(id, node)
}

// index records an ID in t.ids and t.byFile. If the node already has an ID, which can happen after
// [Table.Replace], later LOOKUPs return the new one. The caller holds mu.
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

// unindex removes an ID from t.ids and t.byFile. The caller holds mu.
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

// Replace points an ID at a different node. It does nothing if the kernel has forgotten the ID.
func (t *Table[T]) Replace(id uint64, node T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[id]; n != nil {
		t.unindex(id, n.node)
		n.node = node
		t.index(id, node)
	}
}

// Each iterates over all nodes in the table. It returns the current value of the ID counter, which
// can be passed to [Table.RestoreCounter].
func (t *Table[T]) Each(yield func(id uint64, node T, lookups uint64)) (last uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, n := range t.nodes {
		yield(id, n.node, n.lookups)
	}
	return t.last
}

// Restore adds a node that the previous daemon exported with Each.
func (t *Table[T]) Restore(id uint64, node T, lookups uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.init()
	t.set(id, node)
	t.nodes[id].lookups = lookups
}

// NameHandover is the name under which the kernel has cached a node, as handed over in a reload.
type NameHandover struct {
	ID, Parent uint64
	Name       string
}

// ExportNames returns the names under which the kernel has cached the table's nodes, oldest first.
// After a reload, the new daemon needs them to evict those nodes from the kernel's cache.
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

// ImportNames restores the names that ExportNames returned. It must be called after Restore. The
// kernel can be asked to evict a node only by name, so without the names each reload would leak up
// to maxKeptNames nodes.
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

// RestoreCounter restores the counter from which new IDs are assigned. Its argument is the result
// of [Table.Each] in the previous daemon.
func (t *Table[T]) RestoreCounter(last uint64) { t.last = last }

// Get returns the node with the given ID, or false if the kernel has forgotten it.
func (t *Table[T]) Get(id uint64) (node T, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, ok := t.nodes[id]
	if ok {
		node = n.node
	}
	return node, ok
}

// AddLookup counts another LOOKUP of an ID. It returns false if the kernel has already forgotten
// the ID.
func (t *Table[T]) AddLookup(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, ok := t.nodes[id]
	if ok {
		n.lookups++
	}
	return ok
}

// Forget handles FORGET. It frees the ID once the kernel has dropped all its references.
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

// OfFile returns the IDs of the nodes that belong to a file, such as its aliases.
func (t *Table[T]) OfFile(file uint64) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.byFile[file])
}
