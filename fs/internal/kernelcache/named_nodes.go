package kernelcache

import "sync/atomic"

// namedNodes tracks the nodes that the kernel has been given under a name. It may include others,
// but rarely a new one: each slot stores the highest of its inode numbers, and those only grow.
type namedNodes struct {
	slots    [1024]atomic.Uint64
	allBelow uint64 // set after a reload, before the first request
}

func (n *namedNodes) add(ino uint64) {
	slot := &n.slots[ino%uint64(len(n.slots))]
	for {
		highest := slot.Load()
		if highest >= ino || slot.CompareAndSwap(highest, ino) {
			return
		}
	}
}

func (n *namedNodes) mayHave(ino uint64) bool {
	return ino < n.allBelow || ino <= n.slots[ino%uint64(len(n.slots))].Load()
}
