package fs

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// The kernel lets rename(2) succeed without a request if both names lead to one inode. They do if
// another host makes the same move between the kernel's look at the old name and its LOOKUP of the
// new one. Both hosts would then believe that they have moved the file.
//
// The kernel holds the lock of the old directory all that time, and the invalidation of the old
// name needs that lock. So the race is possible only while that invalidation is not written. In
// that time a rename(2) gets a stand-in for the node: another inode with the same attributes, which
// the kernel does not cache. It then sends RENAME, which has only names, and the log decides.

// movedNodes has the nodes that have lost a name elsewhere, of which the kernel may not know yet.
type movedNodes struct {
	observedIndex atomic.Uint64 // the changes up to this entry are known here
	lastIndex     atomic.Uint64 // the highest of indexes and takenOverAt
	reloadIndex   uint64        // up to this entry any file may have moved

	mu      sync.Mutex
	indexes map[uint64]uint64 // of the last move, by inode number
	pruneAt int               // the length of indexes at which the written ones are dropped
}

// noteMove is called for a change that takes a name from a living node, after its invalidations
// were queued.
func (f *FS) noteMove(index, ino uint64) {
	m := &f.movedNodes
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.indexes) >= m.pruneAt {
		maps.DeleteFunc(m.indexes, func(_, at uint64) bool { return f.invalidations.IsWritten(at) })
		m.pruneAt = 2*len(m.indexes) + 64
	}
	if m.indexes == nil {
		m.indexes = map[uint64]uint64{}
	}
	m.indexes[ino] = index
	m.lastIndex.Store(index)
}

// needsStandIn reports whether a LOOKUP that has found a node in a view gets a stand-in for it.
func (f *FS) needsStandIn(h *fuse.InHeader, view *state.View, n *state.Node) bool {
	m := &f.movedNodes
	if m.observedIndex.Load() < view.Index() {
		f.host.AwaitObservers(func() { f.park(h) })
	}
	if f.invalidations.IsWritten(m.lastIndex.Load()) {
		return false
	}
	m.mu.Lock()
	index := m.indexes[n.Ino]
	m.mu.Unlock()
	if !n.Dir { // else every path would be refused, also in a call that the kernel repeats no more
		index = max(index, m.reloadIndex)
	}
	if index == 0 || f.invalidations.IsWritten(index) {
		return false
	}
	f.park(h)
	return process.IsInRename(h.Pid)
}

// The node id of a stand-in is that of a staged node with standInBit. It has the inode number in
// its lowest bits, and a counter above, since both names of one call may need a stand-in.
const (
	standInBit     = 1 << 59
	standInInoBits = 47
)

func isStandIn(node uint64) bool { return isStaged(node) && node&standInBit != 0 }

// replyStandIn answers a LOOKUP with a new stand-in.
func (f *FS) replyStandIn(n *state.Node, out *fuse.EntryOut) fuse.Status {
	out.NodeId, out.Generation = stagedBit|standInBit|f.stagedCount.Add(1)<<standInInoBits%standInBit|n.Ino, 1
	f.fillAttr(&out.Attr, n.Ino, n)
	return fuse.OK
}

// standInAttr answers a GETATTR of a stand-in.
func (f *FS) standInAttr(in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	n := f.host.View().Node(in.NodeId % (1 << standInInoBits))
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	f.fillAttr(&out.Attr, n.Ino, n)
	return fuse.OK
}

// refuseStandIn answers a request to walk through a stand-in: the node is on the way to a name of
// the call. The kernel repeats the call once, and must then get the node itself.
func (f *FS) refuseStandIn(h *fuse.InHeader) fuse.Status {
	f.park(h)
	limit, cancel := context.WithTimeout(context.Background(), invalidationTimeout) // the caller may hold the lock that they need
	defer cancel()
	f.invalidations.Wait(f.movedNodes.lastIndex.Load(), limit.Done(), invalidationTimeout)
	return fuse.Status(syscall.ESTALE)
}
