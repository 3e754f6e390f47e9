// Package opennodes knows which nodes of the tree are open through one mount, and keeps copies of
// those that were removed meanwhile.
package opennodes

import (
	"sync"
	"syscall"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// Table counts the descriptors of each node. It also keeps removed nodes as they were while they
// are open here: a program that reads a file, with read(2) or through a mapping, must not fail
// because another file was moved in its place, on whatever host. It keeps other removed nodes for a
// moment, because a program may have looked the name up before the removal and open the file after
// it.
//
// The first opener of a removed node is charged for it. If that user gets no memory, the node is
// not kept, and reads fail with ESTALE.
type Table struct {
	Memory *memory.Ledger

	mu      sync.Mutex
	counts  map[uint64]openCount   // by inode
	barred  map[uint64]uint32      // by inode: the descriptors that can neither lock nor write
	removed map[uint64]removedNode // removed nodes that are open
	recent  recentNodes            // removed nodes that are not
}

type openCount struct {
	uses uint32 // the number of descriptors, and hadWriter
	uid  uint32 // of the first opener
}

// hadWriter marks a node of which one descriptor is or was open for writing. A field of its own
// would make each count half as large again.
const hadWriter = 1 << 31

func (c openCount) descriptors() uint32 { return c.uses &^ hadWriter }

type removedNode struct {
	EndedNode
	charge memory.Charge
}

// EndedNode is a node as it was when it ended in the state.
type EndedNode struct {
	Node *state.Node
	// of the log entry; 0: not known, because the host has missed that entry, and the node may have
	// been changed before
	Index uint64
}

// Add counts one more descriptor.
func (o *Table) Add(ino uint64, uid uint32, isWriter bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.counts == nil {
		o.counts = make(map[uint64]openCount)
	}
	c, isOpen := o.counts[ino]
	if !isOpen {
		c.uid = uid
	}
	if c.uses++; isWriter {
		c.uses |= hadWriter
	}
	o.counts[ino] = c
}

// Remove counts one descriptor less, and reports whether it was the last one.
func (o *Table) Remove(ino uint64) (last bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c := o.counts[ino]; c.descriptors() > 1 {
		c.uses--
		o.counts[ino] = c
		return false
	}
	delete(o.counts, ino)
	if e, ok := o.removed[ino]; ok {
		delete(o.removed, ino)
		o.Memory.Set(&e.charge, 0)
		o.recent.add(e.EndedNode)
	}
	return true
}

// CountBarred notes that a descriptor which is counted can neither lock nor write, or with -1 that
// such a one is about to be closed.
func (o *Table) CountBarred(ino uint64, by int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.barred == nil {
		o.barred = make(map[uint64]uint32)
	}
	if o.barred[ino] += uint32(by); o.barred[ino] == 0 {
		delete(o.barred, ino)
	}
}

// MayBeUsed reports whether a node has a descriptor that can lock or write.
func (o *Table) MayBeUsed(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].descriptors() > o.barred[ino]
}

// IsOpen reports whether a node has a descriptor.
func (o *Table) IsOpen(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].descriptors() > 0
}

// HasWriter reports whether a node is open, and was opened for writing in that time.
func (o *Table) HasWriter(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].uses&hadWriter != 0
}

// NoteEnd keeps a node that has ended. It is nil if the host never had it.
func (o *Table) NoteEnd(e EndedNode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case e.Node == nil:
	case o.counts[e.Node.Ino].descriptors() == 0:
		o.recent.add(e)
	default:
		o.keepRemoved(e)
	}
}

// keepRemoved keeps a removed node for as long as it is open. The caller holds mu.
func (o *Table) keepRemoved(e EndedNode) {
	if o.removed == nil {
		o.removed = make(map[uint64]removedNode)
	}
	kept, isKept := o.removed[e.Node.Ino]
	charge := kept.charge
	if !isKept {
		charge = memory.Charge{UID: o.counts[e.Node.Ino].uid, Kind: memory.RemovedValues}
	}
	if o.Memory.TrySet(&charge, int(e.Node.Size())) == nil {
		o.removed[e.Node.Ino] = removedNode{e, charge}
	}
}

// Removed returns a removed node that is open here, or nil.
func (o *Table) Removed(ino uint64) *state.Node { return o.Ended(ino).Node }

// Ended returns what Removed returns, with the entry in which it ended.
func (o *Table) Ended(ino uint64) EndedNode {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.removed[ino].EndedNode
}

// RemovedOrRecent returns a removed node that is open here or was removed a moment ago, or nil. If
// it is open now, it is kept from here on.
func (o *Table) RemovedOrRecent(ino uint64) *state.Node {
	o.mu.Lock()
	defer o.mu.Unlock()
	if e := o.removed[ino]; e.Node != nil {
		return e.Node
	}
	e := o.recent.get(ino)
	if e.Node != nil && o.counts[ino].descriptors() > 0 {
		o.keepRemoved(e)
	}
	return e.Node
}

// Truncate is O_TRUNC for a removed file of which this host cannot become a keeper. It returns
// ESTALE if there is no copy.
func (o *Table) Truncate(ino uint64) syscall.Errno {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.removed[ino]
	if e.Node == nil {
		return syscall.ESTALE
	}
	empty := *e.Node
	empty.SetContents(state.Contents{Generation: empty.Generation, Xattrs: empty.Xattrs})
	o.keepRemoved(EndedNode{Node: &empty}) // not the one that ended
	return 0
}

// Export returns the removed nodes that the next daemon needs: those that are open, and those among
// some further inodes that were removed a moment ago.
func (o *Table) Export(further []uint64) (list []EndedNode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.removed {
		list = append(list, e.EndedNode)
	}
	for _, ino := range further {
		if e := o.recent.get(ino); e.Node != nil {
			list = append(list, e)
		}
	}
	return list
}
