package table

import "github.com/lockfs/lockfs/lockd/queue"

// resource is one resource as this host knows it: the queue of its local locks, its host lock, and
// its place in the tree. There is one for each file that is locked or cached, so it is one
// allocation without unused space.
type resource struct {
	ino uint64
	q   queue.Queue[*Lock]
	treeLinks
	host   hostLock
	recall recallState
	usage  usage
	idleEntry

	lockCount  int32 // locks and requests for this resource, wherever they wait
	isIdle     bool  // in the idle list; kept here since idleEntry would need 8 bytes for it
	isDirty    bool  // in Table.dirtyResources
	isDeferred bool  // in Table.deferred
	isRemoved  bool  // no longer in the table

	prev, next *resource // all resources, in order of creation
}

// findResource returns the resource of a node. It creates the resource and its ancestors if they
// are missing, and returns nil if the node is not in the tree.
func (t *Table) findResource(ino uint64) *resource {
	if r := t.resources[ino]; r != nil {
		return r
	}
	parentIno, ok := t.cfg.Tree.Parent(ino)
	if !ok {
		return nil
	}
	r := &resource{ino: ino}
	r.q.SetMaxGrants(t.cfg.MaxGrants)
	if parentIno != 0 {
		parent := t.findResource(parentIno)
		if parent == nil {
			return nil
		}
		r.link(parent)
	}
	r.ephemeral = t.cfg.Tree.Ephemeral(ino)
	t.resources[ino] = r
	r.prev = t.lastResource
	if t.lastResource != nil {
		t.lastResource.next = r
	} else {
		t.firstResource = r
	}
	t.lastResource = r
	return r
}

// removeResource takes a resource out of the table.
func (t *Table) removeResource(r *resource) {
	t.removeIdle(r)
	t.endRecall(r)
	r.unlink()
	delete(t.resources, r.ino)
	if r.prev != nil {
		r.prev.next = r.next
	} else {
		t.firstResource = r.next
	}
	if r.next != nil {
		r.next.prev = r.prev
	} else {
		t.lastResource = r.prev
	}
	r.prev, r.next, r.isRemoved = nil, nil, true
}
