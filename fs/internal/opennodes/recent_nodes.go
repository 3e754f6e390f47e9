package opennodes

import (
	"sync"
	"time"
)

// recentNodes keeps nodes that were removed a moment ago: each for one to two times recentTime,
// unless there are too many.
type recentNodes struct {
	mu         sync.Mutex
	young, old map[uint64]DeletedNode // by inode
	bytes      int                    // of the values in young
}

const (
	recentTime  = time.Second
	recentCount = 4096     // nodes that are kept in recentTime
	recentBytes = 16 << 20 // bytes of values that are kept in recentTime
)

func (r *recentNodes) add(e DeletedNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.young) >= recentCount || r.bytes+len(e.Node.Value) > recentBytes {
		return
	}
	if r.young == nil {
		r.young = make(map[uint64]DeletedNode)
		if r.old == nil {
			time.AfterFunc(recentTime, r.rotate)
		}
	}
	r.young[e.Node.Ino] = e
	r.bytes += len(e.Node.Value)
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
func (r *recentNodes) get(ino uint64) DeletedNode {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e, ok := r.young[ino]; ok {
		return e
	}
	return r.old[ino]
}
