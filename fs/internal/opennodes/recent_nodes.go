package opennodes

import (
	"sync"
	"time"
)

// recentNodes keeps copies of recently deleted nodes, for programs that looked up a name just
// before the deletion. Each copy is kept for at least recentTime and at most twice as long. If the
// cache is full, further nodes are not kept.
type recentNodes struct {
	mu         sync.Mutex
	young, old map[uint64]DeletedNode // by inode
	bytes      int                    // total size of the values in young
}

const (
	recentTime  = time.Second
	recentCount = 4096     // maximum nodes added per recentTime
	recentBytes = 16 << 20 // maximum bytes of values added per recentTime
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

func (r *recentNodes) drop(ino uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.young, ino)
	delete(r.old, ino)
}

// rotate discards the old generation of nodes, and replaces it with the young one.
func (r *recentNodes) rotate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.old = r.young
	r.young = nil
	r.bytes = 0
	if r.old != nil {
		time.AfterFunc(recentTime, r.rotate)
	}
}

// get returns a recently deleted node, or the zero value if it is not cached.
func (r *recentNodes) get(ino uint64) DeletedNode {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e, ok := r.young[ino]; ok {
		return e
	}
	return r.old[ino]
}
