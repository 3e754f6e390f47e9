package controldir

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd"
)

// listingCache keeps what is expensive to compute for .lockfs/held and .lockfs/waiting. A program
// that walks them makes several requests for each lock, and none of these may look at all locks.
type listingCache struct {
	listed    atomic.Pointer[lockListing] // the last one that was read and kept; nil: none
	looked    atomic.Pointer[lockListing] // that a lookup has made; nil: none that is recent
	lockedSet atomic.Pointer[lockedTree]  // nil: none that is recent
}

const (
	// minLockListing is the number of locks from which on a listing is kept.
	minLockListing = 64
	// manyLocks is the number of locks from which on an answer may be a little old: by reuseFactor
	// times the time that it took to compute it. So no more than a tenth of the time goes into
	// that.
	manyLocks   = 1024
	reuseFactor = 10
)

// lockListing has the locks of a locksDir.
type lockListing struct {
	dir   locksDir
	locks map[string]namedLock // by file name
	// the names of held locks that got a number because an equal lock was listed before them
	numbered map[lockd.LockIdentity]string
}

// newLockListing returns the listing to keep: one that is long, or has held locks whose numbers
// would change with the end of another lock. For any other it returns nil.
func newLockListing(d locksDir, locks []namedLock) *lockListing {
	isNumbered := func(l namedLock) bool { return l.hasNumber && !d.waiting }
	if len(locks) < minLockListing && !slices.ContainsFunc(locks, isNumbered) {
		return nil
	}
	l := &lockListing{dir: d, locks: make(map[string]namedLock, len(locks)), numbered: map[lockd.LockIdentity]string{}}
	for _, lock := range locks {
		if l.locks[lock.fileName] = lock; isNumbered(lock) {
			l.numbered[lock.Identity()] = lock.fileName
		}
	}
	return l
}

// noteListing keeps the listing of a directory that was read. A listing that is not worth keeping
// leaves that of another directory in place.
func (c *listingCache) noteListing(d locksDir, locks []namedLock) {
	if l, last := newLockListing(d, locks), c.listed.Load(); l != nil || last != nil && last.dir == d {
		c.listed.Store(l)
	}
	c.looked.Store(nil) // it may lack locks of this listing
}

// hasOtherName reports whether the listing has a lock of a directory under another number. The
// listing may be nil.
func (l *lockListing) hasOtherName(d locksDir, lock *namedLock) bool {
	if l == nil || l.dir != d {
		return false
	}
	name, ok := l.numbered[lock.Identity()]
	listed := l.locks[name]
	return ok && name != lock.fileName && listed.IsCurrent()
}

// find returns a lock of the listing that is still as it was. The listing may be nil.
func (l *lockListing) find(file lockInfoFile) (namedLock, bool) {
	if l == nil || l.dir != file.dir {
		return namedLock{}, false
	}
	lock, ok := l.locks[file.name]
	return lock, ok && lock.IsCurrent()
}

// find returns the lock. A lock of the kept listing has its name for as long as it exists, though
// its position in the queue changes. It does not get the name of an equal lock that has ended.
func (l lockInfoFile) find(f *FS) (namedLock, bool) {
	listed := f.listings.listed.Load()
	if lock, ok := listed.find(l); ok {
		return lock, true
	}
	lock, ok := l.findByPresentName(f)
	return lock, ok && !listed.hasOtherName(l.dir, &lock)
}

// findByPresentName returns the lock that would have the name in a new listing.
func (l lockInfoFile) findByPresentName(f *FS) (namedLock, bool) {
	if looked := f.listings.looked.Load(); looked != nil && looked.dir == l.dir {
		return looked.find(l)
	}
	began := time.Now()
	locks := l.dir.locks(f, f.host.NewLister())
	if len(locks) >= manyLocks {
		keepForWhile(&f.listings.looked, newLockListing(l.dir, locks), began)
	}
	for _, lock := range locks {
		if lock.fileName == l.name {
			return lock, true
		}
	}
	return namedLock{}, false
}

// keepForWhile keeps a result whose computation began at a time, see manyLocks.
func keepForWhile[T any](slot *atomic.Pointer[T], result *T, began time.Time) {
	slot.Store(result)
	time.AfterFunc(reuseFactor*time.Since(began), func() { slot.CompareAndSwap(result, nil) })
}

// lockedNodes says which nodes have locks, or waiting requests.
type lockedNodes map[uint64]uint8

const (
	lockedItself = 1 << iota
	lockedBelow
)

// lockedTree is the lockedNodes that one walk through the directories uses.
type lockedTree struct {
	waiting bool
	nodes   lockedNodes
	listed  sync.Map // the directories that were listed from it, by inode number
}

// lockedNodesFor returns the locked nodes for the listing of a directory. The second listing of a
// directory begins a new walk, and is never old.
func (f *FS) lockedNodesFor(d locksDir) lockedNodes {
	if nodes, ok := f.findLockedFiles(d); ok {
		return nodes
	}
	if t := f.listings.lockedSet.Load(); t != nil && t.waiting == d.waiting && t.nodes[d.ino] != 0 {
		if _, again := t.listed.LoadOrStore(d.ino, true); !again {
			return t.nodes
		}
	}
	began := time.Now()
	nodes, locks := f.findLockedNodes(d.waiting)
	t := &lockedTree{waiting: d.waiting, nodes: nodes}
	if max(len(nodes), locks) < manyLocks {
		f.listings.lockedSet.Store(nil)
		return t.nodes
	}
	t.listed.Store(d.ino, true)
	keepForWhile(&f.listings.lockedSet, t, began)
	return t.nodes
}

// findLockedFiles returns the locked nodes for a directory without a look at any other. ok is false
// if it has a subdirectory, or more than manyLocks files.
func (f *FS) findLockedFiles(d locksDir) (_ lockedNodes, ok bool) {
	v, inos := f.host.View(), []uint64{d.ino}
	for _, child := range v.Entries(d.ino, "") {
		if inos = append(inos, child.Ino); child.Dir || len(inos) > manyLocks {
			return nil, false
		}
	}
	nodes := lockedNodes{d.ino: lockedBelow}
	for _, ino := range inos {
		held, waits := v.RangeUse(ino)
		if d.waiting && (waits || f.host.IsAwaited(ino)) || !d.waiting && (held || f.host.IsHeld(ino)) {
			nodes[ino] |= lockedItself
		}
	}
	return nodes, true
}

// findLockedNodes also returns the number of resources and reports that it has looked at.
func (f *FS) findLockedNodes(waiting bool) (_ lockedNodes, locks int) {
	v, nodes := f.host.View(), make(lockedNodes)
	f.host.EachLockState(func(ino uint64, held, waits bool) {
		locks++
		if waiting && !waits || !waiting && !held {
			return
		}
		nodes[ino] |= lockedItself
		for n := v.Node(ino); n != nil && n.Parent != 0 && nodes[n.Parent]&lockedBelow == 0; n = v.Node(n.Parent) {
			nodes[n.Parent] |= lockedBelow
		}
	})
	return nodes, locks
}
