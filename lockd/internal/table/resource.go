package table

import (
	"github.com/lockfs/lockfs/lockd/internal/intrusive"
	"github.com/lockfs/lockfs/lockd/queue"
)

// resource is the local state of one file or directory. It contains the queue of local locks, the
// host lock, and links to the parent and children. Every locked or cached file needs one, so it is
// laid out as a single allocation without padding.
type resource struct {
	ino uint64
	q   queue.Queue[*Lock]
	treeLinks
	host      hostLock
	recall    recallState
	usage     cacheUsage
	idleLinks intrusive.Links[resource] // in Table.idle

	lockCount  int32 // locks and requests for this resource, wherever they wait
	isIdle     bool  // in Table.idle
	isDirty    bool  // in Table.dirtyResources
	isDeferred bool  // in Table.deferredQueues
	isRemoved  bool  // no longer in the table

	links intrusive.Links[resource] // in Table.allResources
}

func resourceLinks(r *resource) *intrusive.Links[resource] { return &r.links }
func idleLinks(r *resource) *intrusive.Links[resource]     { return &r.idleLinks }

// HasLocks reports whether a node has a local lock or request, including a request that is still
// waiting at an ancestor.
func (t *Table) HasLocks(ino uint64) bool {
	r := t.resources[ino]
	return r != nil && r.lockCount > 0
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
	t.allResources.PushBack(r, &r.links)
	return r
}

func (t *Table) removeResource(r *resource) {
	t.removeIdle(r)
	t.clearRecall(r)
	r.unlink()
	delete(t.resources, r.ino)
	t.allResources.Remove(&r.links, resourceLinks)
	r.isRemoved = true
}
