package state

import (
	"iter"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// maxOrphanLooks bounds the locks and names that one search for blocking orphan locks looks at. A
// listing makes such a search for each waiting request.
const maxOrphanLooks = 1024

// BlockingOrphanLocks yields orphan locks at a resource and below it that are in the way of a mode
// there. It may miss some if both the persistent locks of the cluster and the names on the way to
// them are more than maxOrphanLooks.
func (v *View) BlockingOrphanLocks(ino uint64, mode queue.Mode) iter.Seq[*PersistentLock] {
	return func(yield func(*PersistentLock) bool) {
		if queue.Compatible(v.HostLock(ino, OrphanHolder), mode) {
			return
		}
		s := orphanSearch{view: v, at: ino, mode: mode, yield: yield}
		if v.HasChildren(ino) && v.persistent.Len() <= maxOrphanLooks {
			s.scanAll()
		} else {
			s.walk(ino)
		}
	}
}

// orphanSearch is one search of BlockingOrphanLocks.
type orphanSearch struct {
	view  *View
	at    uint64
	mode  queue.Mode
	yield func(*PersistentLock) bool
	looks int
}

func (s *orphanSearch) blocks(p *PersistentLock) bool {
	return p.IsOrphan() && !queue.Compatible(p.ModeAt(s.at), s.mode)
}

// scanAll looks at all persistent locks, and so needs no look at the names of a large directory.
func (s *orphanSearch) scanAll() {
	var path []uint64
	for p := range s.view.AllPersistentLocks() {
		path = s.view.Ancestors(path[:0], p.Ino)
		if s.blocks(p) && slices.Contains(path, s.at) && !s.yield(p) {
			return
		}
	}
}

// walk looks at the orphan locks of a node, and then enters those of its children at which
// OrphanHolder has a host lock that is in the way. It reports whether the search goes on.
func (s *orphanSearch) walk(ino uint64) bool {
	for p := range s.view.OrphanLocks(ino) {
		if s.looks++; s.looks > maxOrphanLooks || s.blocks(p) && !s.yield(p) {
			return false
		}
	}
	for name, child := range s.view.Entries(ino, "") {
		isInWay := name == child.Name && !queue.Compatible(s.view.HostLock(child.Ino, OrphanHolder).Intent(), s.mode)
		if s.looks++; s.looks > maxOrphanLooks || isInWay && !s.walk(child.Ino) {
			return false
		}
	}
	return true
}
