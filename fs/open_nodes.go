package fs

import (
	"sync"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// openNodes counts the descriptors of each node. It also keeps removed nodes as they were while they are open here: a program that reads a
// file, with read(2) or through a mapping, must not fail because another file was moved in its place, on whatever host. It keeps other
// removed nodes for a moment, because a program may have looked the name up before the removal and open the file after it.
//
// The first opener of a removed node is charged for it. If that user gets no memory, the node is not kept, and reads fail with ESTALE.
type openNodes struct {
	memory *memory.Ledger

	mu      sync.Mutex
	counts  map[uint64]openCount   // by inode
	barred  map[uint64]uint32      // those of the descriptors that can neither lock nor write
	removed map[uint64]removedNode // removed nodes that are open
	recent  recentNodes            // removed nodes that are not
}

type openCount struct {
	uses uint32 // the number of descriptors, and hadWriter
	uid  uint32 // of the first opener
}

// hadWriter marks a node of which one descriptor is or was open for writing. A field of its own would
// make each count half as large again.
const hadWriter = 1 << 31

func (c openCount) descriptors() uint32 { return c.uses &^ hadWriter }

type removedNode struct {
	endedNode
	charge memory.Charge
}

// endedNode is a node as it was when it ended in the state.
type endedNode struct {
	node  *state.Node
	index uint64 // of the log entry; 0: not known, because the host has missed that entry, and the node may have been changed before
}

// add counts one more descriptor.
func (o *openNodes) add(ino uint64, uid uint32, isWriter bool) {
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

// remove counts one descriptor less, and reports whether it was the last one.
func (o *openNodes) remove(ino uint64) (last bool) {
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
		o.memory.Set(&e.charge, 0)
		o.recent.add(e.endedNode)
	}
	return true
}

// countBarred notes that a descriptor which is counted can neither lock nor write, or with -1 that
// such a one is about to be closed.
func (o *openNodes) countBarred(ino uint64, by int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.barred == nil {
		o.barred = make(map[uint64]uint32)
	}
	if o.barred[ino] += uint32(by); o.barred[ino] == 0 {
		delete(o.barred, ino)
	}
}

// mayBeUsed reports whether a node has a descriptor that can lock or write.
func (o *openNodes) mayBeUsed(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].descriptors() > o.barred[ino]
}

func (o *openNodes) isOpen(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].descriptors() > 0
}

// hasWriter reports whether a node is open, and was opened for writing in that time.
func (o *openNodes) hasWriter(ino uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[ino].uses&hadWriter != 0
}

// noteEnd keeps a node that has ended. It is nil if the host never had it.
func (o *openNodes) noteEnd(e endedNode) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case e.node == nil:
	case o.counts[e.node.Ino].descriptors() == 0:
		o.recent.add(e)
	default:
		o.keepRemoved(e)
	}
}

// keepRemoved keeps a removed node for as long as it is open. The caller holds mu.
func (o *openNodes) keepRemoved(e endedNode) {
	if o.removed == nil {
		o.removed = make(map[uint64]removedNode)
	}
	charge := o.removed[e.node.Ino].charge
	charge.UID = o.counts[e.node.Ino].uid
	if o.memory.TrySet(&charge, int(e.node.Size())) == nil {
		o.removed[e.node.Ino] = removedNode{e, charge}
	}
}

// removedNode returns a removed node that is open here, or nil.
func (o *openNodes) removedNode(ino uint64) *state.Node { return o.endedNode(ino).node }

// endedNode returns the same with the entry in which it ended.
func (o *openNodes) endedNode(ino uint64) endedNode {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.removed[ino].endedNode
}

// removedOrRecent returns a removed node that is open here or was removed a moment ago, or nil. If it is open now, it is kept from here on.
func (o *openNodes) removedOrRecent(ino uint64) *state.Node {
	o.mu.Lock()
	defer o.mu.Unlock()
	if e := o.removed[ino]; e.node != nil {
		return e.node
	}
	e := o.recent.get(ino)
	if e.node != nil && o.counts[ino].descriptors() > 0 {
		o.keepRemoved(e)
	}
	return e.node
}

// truncate is O_TRUNC for a removed file of which this host cannot become a keeper. It returns ESTALE if there is no copy.
func (o *openNodes) truncate(ino uint64) syscall.Errno {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.removed[ino]
	if e.node == nil {
		return syscall.ESTALE
	}
	empty := *e.node
	empty.SetContents(state.Contents{Generation: empty.Generation, Xattrs: empty.Xattrs})
	o.keepRemoved(endedNode{node: &empty}) // not the one that ended
	return 0
}

// recentNodes keeps nodes that were removed a moment ago: each for one to two times recentTime, unless there are too many.
type recentNodes struct {
	mu         sync.Mutex
	young, old map[uint64]endedNode // by inode
	bytes      int                  // of the values in young
}

const (
	recentTime  = time.Second
	recentCount = 4096     // nodes that are kept in recentTime
	recentBytes = 16 << 20 // bytes of values that are kept in recentTime
)

func (r *recentNodes) add(e endedNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.young) >= recentCount || r.bytes+len(e.node.Value) > recentBytes {
		return
	}
	if r.young == nil {
		r.young = make(map[uint64]endedNode)
		if r.old == nil {
			time.AfterFunc(recentTime, r.rotate)
		}
	}
	r.young[e.node.Ino] = e
	r.bytes += len(e.node.Value)
}

// rotate drops the old nodes, and makes the young ones old.
func (r *recentNodes) rotate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.old, r.young, r.bytes = r.young, nil, 0
	if r.old != nil {
		time.AfterFunc(recentTime, r.rotate)
	}
}

// get returns a node, or the zero value if it is not kept.
func (r *recentNodes) get(ino uint64) endedNode {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e, ok := r.young[ino]; ok {
		return e
	}
	return r.old[ino]
}
