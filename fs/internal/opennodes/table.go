// Package opennodes knows which nodes of the tree are open through one mount, and keeps copies of
// those that were removed meanwhile.
package opennodes

import (
	"sync"
	"syscall"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

// Table counts the descriptors of each node. It also keeps removed nodes as they were while they
// are open here: a program that reads a file, with read(2) or through a mapping, must not fail
// because another file was moved in its place, on whatever host. It keeps other removed nodes for a
// moment, because a program may have looked the name up before the removal and open the file after
// it.
//
// One of the users that have a removed node open is charged for it. If none of them gets the
// memory, the node is not kept, and reads fail with ESTALE.
type Table struct {
	Memory *memory.Ledger

	mu           sync.Mutex
	counts       map[uint64]openCount     // by inode
	others       map[uint64]quota.Counter // by inode: the descriptors of users other than the first opener
	barredCounts map[uint64]uint32        // by inode: the descriptors that can neither lock nor write
	removed      map[uint64]removedNode   // removed nodes that are open
	recent       recentNodes              // removed nodes that are not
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
	DeletedNode
	charge memory.Charge
}

// DeletedNode is a node as it was when it ended in the state.
type DeletedNode struct {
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
		o.counts, o.others = make(map[uint64]openCount), make(map[uint64]quota.Counter)
		o.removed = make(map[uint64]removedNode)
	}
	c, isOpen := o.counts[ino]
	if !isOpen {
		c.uid = uid
	}
	c.uses++
	if isWriter {
		c.uses |= hadWriter
	}
	o.counts[ino] = c
	if uid != c.uid {
		o.countOther(ino, uid, 1)
	}
}

// countOther counts descriptors of a user that is not the first opener. The caller holds mu.
func (o *Table) countOther(ino uint64, uid uint32, by int) {
	others := o.others[ino]
	others.Add(uid, by)
	if others.Total() > 0 {
		o.others[ino] = others
	} else {
		delete(o.others, ino)
	}
}

// isOpenBy reports whether a user has a descriptor of a node. The caller holds mu.
func (o *Table) isOpenBy(ino uint64, uid uint32) bool {
	c, others := o.counts[ino], o.others[ino]
	return others.Of(uid) > 0 || uid == c.uid && int(c.descriptors()) > others.Total()
}

// Remove counts one descriptor of a user less, and reports whether it was the last one of all.
func (o *Table) Remove(ino uint64, uid uint32) (last bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.counts[ino]
	if uid != c.uid {
		o.countOther(ino, uid, -1)
	}
	if c.descriptors() > 1 {
		c.uses--
		o.counts[ino] = c
		if e, ok := o.removed[ino]; ok && !o.isOpenBy(ino, e.charge.UID) {
			o.keepRemoved(e.DeletedNode)
		}
		return false
	}
	delete(o.counts, ino)
	if e := o.dropRemoved(ino); e.Node != nil {
		o.recent.add(e)
	}
	return true
}

// CountBarred notes that a descriptor which is counted can neither lock nor write, or with -1 that
// such a one is about to be closed.
func (o *Table) CountBarred(ino uint64, by int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.barredCounts == nil {
		o.barredCounts = make(map[uint64]uint32)
	}
	o.barredCounts[ino] += uint32(by)
	if o.barredCounts[ino] == 0 {
		delete(o.barredCounts, ino)
	}
}

// MayBeUsed reports whether a node has a descriptor that can lock or write.
func (o *Table) MayBeUsed(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].descriptors() > o.barredCounts[ino]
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

// NoteDeletion keeps a node that has ended. It is nil if the host never had it.
func (o *Table) NoteDeletion(e DeletedNode) {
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

// keepRemoved keeps a removed node for as long as it is open, in place of an earlier copy. The
// caller holds mu.
func (o *Table) keepRemoved(e DeletedNode) {
	ino := e.Node.Ino
	o.dropRemoved(ino)
	if o.keepFor(o.counts[ino].uid, e) {
		return
	}
	others := o.others[ino]
	for uid := range others.Users() {
		if o.keepFor(uid, e) {
			return
		}
	}
}

// keepFor keeps a removed node if the user has it open and can pay for it. The caller holds mu.
func (o *Table) keepFor(uid uint32, e DeletedNode) (isKept bool) {
	charge := memory.Charge{UID: uid, Kind: memory.RemovedValues}
	if !o.isOpenBy(e.Node.Ino, uid) || o.Memory.TrySet(&charge, int(e.Node.Size())) != nil {
		return false
	}
	o.removed[e.Node.Ino] = removedNode{e, charge}
	return true
}

// dropRemoved forgets the copy of a node, if there is one, and returns it. The caller holds mu.
func (o *Table) dropRemoved(ino uint64) DeletedNode {
	e := o.removed[ino]
	delete(o.removed, ino)
	o.Memory.Set(&e.charge, 0)
	return e.DeletedNode
}

// Removed returns a removed node that is open here, or nil.
func (o *Table) Removed(ino uint64) *state.Node { return o.Deleted(ino).Node }

// Deleted returns what Removed returns, with the entry in which it ended.
func (o *Table) Deleted(ino uint64) DeletedNode {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.removed[ino].DeletedNode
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
	o.keepRemoved(DeletedNode{Node: &empty}) // not the one that ended
	return 0
}

// ExportedNode is a removed node on its way to the next daemon.
type ExportedNode struct {
	DeletedNode
	ChargedUID uint32 // the user that is charged for it, if it is open
}

// Import keeps a node of the daemon before, for the same user. The descriptors must be counted.
func (o *Table) Import(x ExportedNode) {
	o.mu.Lock()
	isKept := x.Node != nil && (o.removed[x.Node.Ino].Node != nil || o.keepFor(x.ChargedUID, x.DeletedNode))
	o.mu.Unlock()
	if !isKept {
		o.NoteDeletion(x.DeletedNode)
	}
}

// Export returns the removed nodes that the next daemon needs: those that are open, and those among
// some further inodes that were removed a moment ago.
func (o *Table) Export(further []uint64) (list []ExportedNode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.removed {
		list = append(list, ExportedNode{e.DeletedNode, e.charge.UID})
	}
	for _, ino := range further {
		if e := o.recent.get(ino); e.Node != nil {
			list = append(list, ExportedNode{DeletedNode: e})
		}
	}
	return list
}
