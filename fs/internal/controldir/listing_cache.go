package controldir

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/fs/internal/recent"
	"github.com/lockfs/lockfs/lockd"
)

// listingCache keeps what is expensive to compute for .lockfs/held and .lockfs/waiting. A program
// that walks them makes several requests for each lock, and none of these may look at all locks.
type listingCache struct {
	// the last one that was read and kept; nil: none
	lastListing    atomic.Pointer[lockListing]
	lookupListings recent.Results[locksDir, lockListing] // that lookups have made
	lockedTrees    recent.Results[bool, lockedTree]      // by whether it is about waiting requests
}

// minLockListing is the number of locks from which on a listing is kept.
const minLockListing = 64

// lockListing has the locks of a locksDir.
type lockListing struct {
	dir   locksDir
	locks map[string]namedLock // by file name
	// the names of held locks that got a number because an equal lock was listed before them
	numberedNames map[lockd.LockIdentity]string
}

// newLockListing returns the listing to keep: one that is long, or has held locks whose numbers
// would change with the end of another lock. For any other it returns nil.
func newLockListing(d locksDir, locks []namedLock) *lockListing {
	isNumbered := func(l namedLock) bool { return l.hasNumber && !d.showsWaiters }
	if len(locks) < minLockListing && !slices.ContainsFunc(locks, isNumbered) {
		return nil
	}
	l := &lockListing{dir: d, locks: byFileName(locks), numberedNames: map[lockd.LockIdentity]string{}}
	for _, lock := range locks {
		if isNumbered(lock) {
			l.numberedNames[lock.Identity()] = lock.fileName
		}
	}
	return l
}

func byFileName(locks []namedLock) map[string]namedLock {
	m := make(map[string]namedLock, len(locks))
	for _, lock := range locks {
		m[lock.fileName] = lock
	}
	return m
}

// noteListing keeps the listing of a directory that was read. A listing that is not worth keeping
// leaves that of another directory in place.
func (c *listingCache) noteListing(d locksDir, locks []namedLock) {
	if l, last := newLockListing(d, locks), c.lastListing.Load(); l != nil || last != nil && last.dir == d {
		c.lastListing.Store(l)
	}
	c.lookupListings.Forget(d) // it may lack locks of this listing
}

// hasOtherName reports whether the listing has a lock of a directory under another number. The
// listing may be nil.
func (l *lockListing) hasOtherName(d locksDir, lock *namedLock) bool {
	if l == nil || l.dir != d {
		return false
	}
	name, ok := l.numberedNames[lock.Identity()]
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
func (l lockInfoFile) find(f *FS, c *lockd.Call) (namedLock, bool) {
	l.name = strings.TrimSuffix(l.name, ForceSuffix)
	listed := f.listings.lastListing.Load()
	if lock, ok := listed.find(l); ok {
		return lock, true
	}
	lock, ok := l.findByCurrentName(f, c)
	return lock, ok && !listed.hasOtherName(l.dir, &lock)
}

// findByCurrentName returns the lock that would have the name in a new listing.
func (l lockInfoFile) findByCurrentName(f *FS, c *lockd.Call) (namedLock, bool) {
	looked := f.listings.lookupListings.Get(l.dir)
	isCrowded := looked == nil && l.dir.isCrowded(f)
	if isCrowded {
		c.ParkOnce()
		f.options.Shared.crowdMu.Lock()
		defer f.options.Shared.crowdMu.Unlock()
		looked = f.listings.lookupListings.Get(l.dir)
	}
	if looked != nil {
		return looked.find(l)
	}
	began := time.Now()
	locks := l.dir.locks(f, f.host.NewLister())
	if isCrowded || len(locks) >= lockd.CrowdSize {
		f.listings.lookupListings.Keep(l.dir, &lockListing{dir: l.dir, locks: byFileName(locks)}, began)
	}
	for _, lock := range locks {
		if lock.fileName == l.name {
			return lock, true
		}
	}
	return namedLock{}, false
}

// lockedNodes says which nodes have locks, or waiting requests.
type lockedNodes map[uint64]uint8

const (
	lockedItself = 1 << iota
	lockedBelow
)

// lockedTree is the lockedNodes that one walk through the directories uses.
type lockedTree struct {
	nodes      lockedNodes
	listedDirs sync.Map // the directories that were listed from it, by inode number
}

// lockedNodesFor returns the locked nodes for the listing of a directory. The second listing of a
// directory begins a new walk, and is never old.
func (f *FS) lockedNodesFor(d locksDir) lockedNodes {
	if nodes, ok := f.findLockedBelow(d); ok {
		return nodes
	}
	if t := f.listings.lockedTrees.Get(d.showsWaiters); t != nil && t.nodes[d.ino] != 0 {
		if _, again := t.listedDirs.LoadOrStore(d.ino, true); !again {
			return t.nodes
		}
	}
	began := time.Now()
	nodes, locks := f.findLockedNodes(d.showsWaiters)
	t := &lockedTree{nodes: nodes}
	if max(len(nodes), locks) < lockd.CrowdSize {
		f.listings.lockedTrees.Forget(d.showsWaiters)
		return t.nodes
	}
	t.listedDirs.Store(d.ino, true)
	f.listings.lockedTrees.Keep(d.showsWaiters, t, began)
	return t.nodes
}

// findLockedBelow returns the locked nodes for a directory without a look at the rest of the tree.
// ok is false if many nodes are below it.
func (f *FS) findLockedBelow(d locksDir) (_ lockedNodes, ok bool) {
	v := f.host.View()
	type place struct{ ino, top uint64 } // top is the entry of d at or below which the node is
	places := []place{{ino: d.ino}}
	for i := 0; i < len(places); i++ {
		for _, child := range v.Entries(places[i].ino, "") {
			if places = append(places, place{child.Ino, cmp.Or(places[i].top, child.Ino)}); len(places) > lockd.CrowdSize {
				return nil, false
			}
		}
	}
	nodes := lockedNodes{d.ino: lockedBelow}
	for _, p := range places {
		held, waits := v.RangeUse(p.ino)
		for range v.PersistentLocks(p.ino) {
			held = true // IsHeld misses a lock of this host that is about to become an orphan
			break
		}
		if d.showsWaiters && (waits || f.host.HasWaiters(p.ino)) || !d.showsWaiters && (held || f.host.IsHeld(p.ino)) {
			nodes[p.ino] |= lockedItself
			nodes[p.top] |= lockedBelow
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
