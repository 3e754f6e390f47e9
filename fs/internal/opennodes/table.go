// Package opennodes tracks which tree nodes are open through a mount, and keeps copies of those
// that are deleted while open.
package opennodes

import (
	"sync"
	"syscall"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

// Table counts each node's open descriptors, and keeps copies of deleted nodes.
//
// A copy is kept for as long as the node is open on this mount. Any host may rename another file
// over an open file, and reads must keep working, both with read(2) and through a mapping. A
// deleted node that is not open is kept briefly, because a program may look up a name just before
// the deletion and open it just after.
//
// A copy's memory is charged to one of the users who have the node open. If it would exceed the
// memory limit of each of them, no copy is kept, and reads fail with ESTALE.
type Table struct {
	Memory *memory.Ledger

	mu           sync.Mutex
	counts       map[uint64]openCount     // by inode
	others       map[uint64]quota.Counter // by inode: the descriptors of users other than the first opener
	barredCounts map[uint64]uint32        // by inode: the descriptors that can neither lock nor write
	removed      map[uint64]removedNode   // removed nodes that are open
	recent       recentNodes              // recently removed nodes that are not open
}

type openCount struct {
	uses uint32 // the number of descriptors, plus the hadWriter bit
	uid  uint32 // the user who opened the node first
}

// hadWriter is a bit in openCount.uses that is set once any descriptor has been opened for writing.
// A separate field would make openCount 50% larger.
const hadWriter = 1 << 31

func (c openCount) descriptors() uint32 { return c.uses &^ hadWriter }

type removedNode struct {
	DeletedNode
	charge memory.Charge
}

// DeletedNode is a copy of a node as of its deletion from the state.
type DeletedNode struct {
	Node *state.Node
	// Index is the log index of the deletion, or 0 if the host learned of the deletion from a
	// snapshot. In that case, the Node field holds the last version that the host saw, which may be
	// out of date.
	Index uint64
}

// Add counts a descriptor that a user has opened on a node.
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

// countOther adjusts a user's count of open descriptors on a node. It is for users other than the
// node's first opener, who is counted separately. The caller holds mu.
func (o *Table) countOther(ino uint64, uid uint32, by int) {
	others := o.others[ino]
	others.Add(uid, by)
	if others.Total() > 0 {
		o.others[ino] = others
	} else {
		delete(o.others, ino)
	}
}

// isOpenBy reports whether a user has a node open. The caller holds mu.
func (o *Table) isOpenBy(ino uint64, uid uint32) bool {
	c := o.counts[ino]
	others := o.others[ino]
	if others.Of(uid) > 0 {
		return true
	}
	return uid == c.uid && int(c.descriptors()) > others.Total()
}

// Remove records that a user has closed a descriptor, and reports whether it was the node's last.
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
		// If the user charged for a deleted node no longer has it open, charge another user.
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

// CountBarred adjusts the count of a node's barred descriptors: those that may neither lock nor
// write. Pass 1 after such a descriptor has been added, and -1 before it is removed.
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

// MayBeUsed reports whether a node has an open descriptor that is allowed to lock or write.
func (o *Table) MayBeUsed(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].descriptors() > o.barredCounts[ino]
}

// Count returns how often a node is open.
func (o *Table) Count(ino uint64) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return int(o.counts[ino].descriptors())
}

// IsOpen reports whether a node has any open descriptors on this mount.
func (o *Table) IsOpen(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].descriptors() > 0
}

// HasWriter reports whether a node is or was open for writing. The result stays true until all of
// the node's descriptors are closed, including read-only ones.
func (o *Table) HasWriter(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].uses&hadWriter != 0
}

// NoteDeletion keeps a copy of a deleted node. If the node is open, the copy is kept until the last
// close; otherwise it is kept only briefly. NoteDeletion does nothing if e.Node is nil, which means
// that the host never saw the node.
func (o *Table) NoteDeletion(e DeletedNode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if e.Node == nil {
		return
	}
	o.recent.drop(e.Node.Ino) // an older copy must go even if there is no room for this one
	if o.counts[e.Node.Ino].descriptors() == 0 {
		o.recent.add(e)
	} else {
		o.keepRemoved(e)
	}
}

// keepRemoved keeps a copy of an open, deleted node, replacing any earlier copy. The memory is
// charged to the first user who has the node open and can afford the copy. The caller holds mu.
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

// keepFor keeps a copy of a deleted node, and charges its memory to the given user. It fails if the
// user does not have the node open, or would exceed their memory limit. The caller holds mu.
func (o *Table) keepFor(uid uint32, e DeletedNode) (isKept bool) {
	charge := memory.Charge{UID: uid, Kind: memory.RemovedValues}
	if !o.isOpenBy(e.Node.Ino, uid) || o.Memory.TrySet(&charge, int(e.Node.Size())) != nil {
		return false
	}
	o.removed[e.Node.Ino] = removedNode{e, charge}
	return true
}

// dropRemoved removes and returns the saved state of a deleted node, if the table has it. The
// caller holds mu.
func (o *Table) dropRemoved(ino uint64) DeletedNode {
	e := o.removed[ino]
	delete(o.removed, ino)
	o.Memory.Set(&e.charge, 0)
	return e.DeletedNode
}

// Removed returns the last state of a deleted node that is still open on this mount, or nil.
func (o *Table) Removed(ino uint64) *state.Node { return o.Deleted(ino).Node }

// Deleted returns the copy of a deleted node that is still open here, together with the log index
// of its deletion. It returns the zero value if there is no copy.
func (o *Table) Deleted(ino uint64) DeletedNode {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.removed[ino].DeletedNode
}

// RemovedOrRecent returns the last version of a deleted node that is open on this mount or was
// deleted recently. For any other node, it returns nil.
//
// An open can race with a deletion. If a recently deleted node turns out to be open,
// RemovedOrRecent makes the table keep its copy until the last close.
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

// Truncate empties this mount's private copy of a deleted file. It implements O_TRUNC for a file
// that is gone from the replicated state. It returns ESTALE if the mount has no copy.
func (o *Table) Truncate(ino uint64) syscall.Errno {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.removed[ino]
	if e.Node == nil {
		return syscall.ESTALE
	}
	empty := *e.Node
	empty.SetContents(state.Contents{Generation: empty.Generation, Xattrs: empty.Xattrs})
	o.keepRemoved(DeletedNode{Node: &empty}) // no Index, since the copy differs from the deleted node
	return 0
}

// ExportedNode is the last state of a deleted node, as handed over in a reload.
type ExportedNode struct {
	DeletedNode
	ChargedUID uint32 // the user charged for the copy, if the node is open
}

// Import restores a deleted node that the previous daemon exported. If possible, it charges the
// memory to x.ChargedUID, as that daemon did. The node's descriptors must already have been counted
// with Add.
func (o *Table) Import(x ExportedNode) {
	o.mu.Lock()
	isKept := x.Node != nil && (o.removed[x.Node.Ino].Node != nil || o.keepFor(x.ChargedUID, x.DeletedNode))
	o.mu.Unlock()
	if !isKept {
		o.NoteDeletion(x.DeletedNode)
	}
}

// Export returns the table's copies of deleted nodes, for a reload. Nodes that are still open are
// always exported. Other recently deleted nodes are exported only if the caller passes their inode
// numbers.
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
