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
	"github.com/lockfs/lockfs/lockd/state"
)

// listingCache caches expensive results for .lockfs/held and .lockfs/waiting. A program that walks
// these directories makes several requests per lock, so it would take quadratic time if each
// request scanned all locks.
type listingCache struct {
	// lastListing is the most recent directory listing that was worth caching, or nil. See
	// newLockListing for which listings qualify.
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
	// numberedNames records the file names that have a suffix such as "#2". Each held lock is
	// listed as a file, and the suffix distinguishes locks whose file names would otherwise be
	// equal.
	numberedNames map[lockd.LockIdentity]string
}

// newLockListing builds a listing for the cache, or returns nil if the listing need not be cached.
// Long listings are cached for speed.
//
// A listing of held locks is also cached if it uses suffixes such as "#2" to distinguish locks with
// the same file name. Without the cache, releasing one of those locks would renumber the others.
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

// noteListing is called after a directory has been read, and caches the listing if newLockListing
// accepts it. Otherwise it drops any older listing of the same directory, but keeps a listing of
// any other directory.
func (c *listingCache) noteListing(d locksDir, locks []namedLock) {
	l := newLockListing(d, locks)
	last := c.lastListing.Load()
	hasOlderListing := last != nil && last.dir == d
	if l != nil || hasOlderListing {
		c.lastListing.Store(l)
	}
	c.lookupListings.Forget(d) // it may be missing locks that were just listed
}

// hasOtherName reports whether the cached listing l shows the lock under a name other than
// lock.fileName. Locks with the same name get a number, as in NAME#2, and the numbers can shift
// between listings.
//
// It returns false if l is nil, or if the lock itself has changed so that the cached entry is
// stale.
func (l *lockListing) hasOtherName(d locksDir, lock *namedLock) bool {
	if l == nil || l.dir != d {
		return false
	}
	name, ok := l.numberedNames[lock.Identity()]
	listed := l.locks[name]
	return ok && name != lock.fileName && listed.IsCurrent()
}

// find returns the lock that the cached listing shows as the given file. It returns false if there
// is no such entry, or if the lock has changed or been released since it was listed. The receiver
// may be nil.
func (l *lockListing) find(file lockInfoFile) (namedLock, bool) {
	if l == nil || l.dir != file.dir {
		return namedLock{}, false
	}
	lock, ok := l.locks[file.name]
	return lock, ok && lock.IsCurrent()
}

// find returns the lock that l describes. It prefers the names in the cached directory listing, so
// that a name that a program has just listed keeps referring to the same lock. A fresh listing
// could use different names, because queue positions and suffixes such as "#2" shift as other locks
// are released.
func (l lockInfoFile) find(f *FS, c *lockd.Call) (namedLock, bool) {
	l.name = strings.TrimSuffix(l.name, ForceSuffix)
	listed := f.listings.lastListing.Load()
	if lock, ok := listed.find(l); ok {
		return lock, true
	}
	lock, ok := l.findByCurrentName(f, c)
	return lock, ok && !listed.hasOtherName(l.dir, &lock)
}

// findByCurrentName returns the lock that would be named l.name in a fresh listing of l.dir. Unlike
// find, it ignores the names in the last listing that a program has read.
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

// lockedNodesFor returns the set of locked nodes from which a directory's listing is built.
// Computing the set can require a scan of all locks, so a large set is cached for the rest of a
// recursive walk.
//
// A walk lists each directory only once. If a directory is listed again, we assume that a new walk
// has started, and recompute the set.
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
			places = append(places, place{child.Ino, cmp.Or(places[i].top, child.Ino)})
			if len(places) > lockd.CrowdSize {
				return nil, false
			}
		}
	}

	nodes := lockedNodes{d.ino: lockedBelow}
	for _, p := range places {
		if d.hasLocksToShow(f, v, p.ino) {
			nodes[p.ino] |= lockedItself
			nodes[p.top] |= lockedBelow
		}
	}
	return nodes, true
}

// hasLocksToShow reports whether a node has what d lists: waiting requests, or else held locks.
func (d locksDir) hasLocksToShow(f *FS, v *state.View, ino uint64) bool {
	held, waits := v.RangeUse(ino)
	for range v.PersistentLocks(ino) {
		held = true // IsHeld misses a lock of this host that is about to become an orphan
		break
	}
	if d.showsWaiters {
		return waits || f.host.HasWaiters(ino)
	}
	return held || f.host.IsHeld(ino)
}

// findLockedNodes scans the whole tree for nodes with held locks. If the waiting parameter is true,
// it looks for nodes with waiting requests instead. The second result is the cost of the scan, as
// the number of lock records visited.
func (f *FS) findLockedNodes(waiting bool) (_ lockedNodes, locks int) {
	v := f.host.View()
	nodes := make(lockedNodes)
	f.host.EachLockState(func(ino uint64, held, waits bool) {
		locks++
		isMatch := held
		if waiting {
			isMatch = waits
		}
		if !isMatch {
			return
		}
		nodes[ino] |= lockedItself
		for n := v.Node(ino); n != nil && n.Parent != 0 && nodes[n.Parent]&lockedBelow == 0; n = v.Node(n.Parent) {
			nodes[n.Parent] |= lockedBelow
		}
	})
	return nodes, locks
}
