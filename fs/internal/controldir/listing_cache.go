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

// listingCache caches expensive results for .lockfs/held and .lockfs/waiting. A program that walks
// these directories makes several requests per lock, so it would take quadratic time if each
// request scanned all locks.
type listingCache struct {
	// lastListing is the most recent directory listing that was worth caching, or nil.
	lastListing    atomic.Pointer[lockListing]
	lookupListings recent.Results[locksDir, lockListing] // listings computed for lookups
	lockedTrees    recent.Results[bool, lockedTree]      // keyed by locksDir.showsWaiters
}

// minLockListing is the number of locks at which a listing becomes worth caching.
const minLockListing = 64

// lockListing is a cached listing of the locks in one directory under held/ or waiting/.
type lockListing struct {
	dir   locksDir
	locks map[string]namedLock // by file name
	// numberedNames records the names of held locks that needed a "#2"-style suffix.
	numberedNames map[lockd.LockIdentity]string
}

// newLockListing builds a listing for the cache, or returns nil if it is not worth caching. A
// listing is cached if it is long, or if held locks with identical names were given suffixes such
// as "#2". Without the cache, those suffixes would shift when one of the locks is released.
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

// noteListing caches the listing of a directory that has just been read. A listing that is not
// worth caching evicts only an older listing of the same directory.
func (c *listingCache) noteListing(d locksDir, locks []namedLock) {
	if l, last := newLockListing(d, locks), c.lastListing.Load(); l != nil || last != nil && last.dir == d {
		c.lastListing.Store(l)
	}
	c.lookupListings.Forget(d) // it may be missing locks that were just listed
}

// hasOtherName reports whether this lock already appears in the cached listing under a different
// name, with a suffix such as "#2". An entry that is out of date does not count. The receiver may
// be nil.
func (l *lockListing) hasOtherName(d locksDir, lock *namedLock) bool {
	if l == nil || l.dir != d {
		return false
	}
	name, ok := l.numberedNames[lock.Identity()]
	listed := l.locks[name]
	return ok && name != lock.fileName && listed.IsCurrent()
}

// find looks up a lock by file name in the cached listing, and reports whether it is present and
// unchanged. l may be nil.
func (l *lockListing) find(file lockInfoFile) (namedLock, bool) {
	if l == nil || l.dir != file.dir {
		return namedLock{}, false
	}
	lock, ok := l.locks[file.name]
	return lock, ok && lock.IsCurrent()
}

// find returns the lock that the file describes. A lock in the cached listing keeps its listed name
// for as long as it exists, even if its queue position changes. In particular, such a lock never
// takes over the name of an identical lock that has been released.
func (l lockInfoFile) find(f *FS, c *lockd.Call) (namedLock, bool) {
	l.name = strings.TrimSuffix(l.name, ForceSuffix)
	listed := f.listings.lastListing.Load()
	if lock, ok := listed.find(l); ok {
		return lock, true
	}
	lock, ok := l.findByCurrentName(f, c)
	return lock, ok && !listed.hasOtherName(l.dir, &lock)
}

// findByCurrentName returns the lock that would have this file's name in a fresh listing.
func (l lockInfoFile) findByCurrentName(f *FS, c *lockd.Call) (namedLock, bool) {
	looked := f.listings.lookupListings.Get(l.dir)
	isCrowded := looked == nil && l.dir.isCrowded(f)
	if isCrowded {
		c.ParkOnce()
		f.options.Shared.crowdMu.Lock()
		defer f.options.Shared.crowdMu.Unlock()
		// Another request may have computed the listing while we waited for the mutex.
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

// lockedNodes records which nodes to list under held/ or waiting/. It maps an inode number to the
// flags lockedItself and lockedBelow, which say whether the node or one of its descendants has
// locks (or, under waiting/, waiting requests).
type lockedNodes map[uint64]uint8

const (
	lockedItself = 1 << iota
	lockedBelow
)

// lockedTree caches the set of nodes that have locks, for the duration of one recursive walk of
// held/ or waiting/.
type lockedTree struct {
	nodes      lockedNodes
	listedDirs sync.Map // inode numbers of the directories already listed from this map
}

// lockedNodesFor returns the set of locked nodes from which a directory's listing is built. In a
// large tree, one result is reused throughout a recursive walk. Listing the same directory again
// counts as a new walk, and always gets fresh data.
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

// findLockedBelow finds the locked nodes under d by scanning only d's subtree. ok is false if the
// subtree has more than lockd.CrowdSize nodes.
func (f *FS) findLockedBelow(d locksDir) (_ lockedNodes, ok bool) {
	v := f.host.View()
	type place struct{ ino, top uint64 } // top is the child of d that is, or contains, the node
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

// findLockedNodes scans the whole tree for nodes with locks or, if waiting is set, with waiting
// requests. It also returns the number of resources and reports that it visited.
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
