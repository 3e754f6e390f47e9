// Package dlmfs tracks which names a host has claimed through its mounts of the `dlmfs` view.
//
// In the kernel's dlmfs, each host has its own namespace. Removing a name drops that host's
// reference to the resource, and the resource is deleted once no host has the name. In lockfs, all
// hosts share one tree, so a host claims a name by holding an NL lock on the resource. That lock
// blocks nothing except the resource's removal.
//
//	LOOKUP, MKNOD, MKDIR ──► the host takes NL
//	UNLINK, RMDIR        ──► it releases NL ──┬─ no other host has a lock: the resource is deleted,
//	                                          │  with its value
//	                                          └─ otherwise it remains, but the name is hidden
//	                                             on this host until a program recreates it
//
// A directory listing shows only the names that this host has claimed, but a lookup also finds
// other hosts' names. If the program has write permission there, the lookup claims the name for
// this host too. The NL lock counts against the limits of that program's user. If they are
// exceeded, the host claims the name without a lock.
//
// A host's NL locks end with its session, so it has no names after a crash or restart. Resources
// that only this host had claimed stay in the tree, with their values, until some host looks them
// up and removes them.
//
// The other mount views show the whole tree. They can remove a name if no other host has claimed it
// and no local program is using it.
package dlmfs

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Names is the set of files and directories that a host lists in its `dlmfs` mounts. Adding a node
// to the set is called claiming its name. The host holds an NL lock on each claimed node, so that
// other hosts cannot delete it.
//
// Only domains (top-level directories) and the files directly inside them can be claimed.
type Names struct {
	host *lockd.Host

	background sync.WaitGroup // running calls of releaseMoved

	mu    sync.Mutex
	names map[uint64]*nameEntry // by inode
}

// nameEntry is this host's state for one name in the `dlmfs` view. The name is listed on this host
// unless it is marked as removed. A removed name stays in the tree while other hosts use it.
type nameEntry struct {
	turn     await.Turnstile // serializes requests for lock
	lock     lockd.Lock      // the NL lock that claims the name
	removed  bool            // guarded by Names.mu
	removals uint64          // number of removals on this host; guarded by Names.mu
}

// acquireNameTimeout limits how long Acquire waits for its NL lock, because the kernel keeps the
// directory locked in the meantime. A timeout for lack of a quorum is harmless. The NL lock only
// protects the file from deletion, and no host can delete a file without a quorum.
const acquireNameTimeout = time.Second

// NewNames returns an empty set of names. It must be called before the host is started.
func NewNames(host *lockd.Host) *Names {
	d := &Names{host: host, names: make(map[uint64]*nameEntry)}
	host.OnChange(func(_ uint64, changes []state.Change, _ []any) { d.applyChanges(changes) })
	host.OnDrain(d.ReleaseAll) // so that shutdown does not wait for the NL locks
	return d
}

// IsInDomain reports whether a node is a dlmfs domain (a top-level directory) or a lock file
// directly inside one. The `dlmfs` view can create only these, but the tree may also contain nodes
// that were created through other mount views.
func IsInDomain(view *state.View, n *state.Node) bool {
	if n.Dir {
		return n.Parent == state.Root
	}
	parent := view.Node(n.Parent)
	return parent != nil && parent.Parent == state.Root && !n.Symlink
}

// applyChanges updates d after changes to the tree. It forgets nodes that were deleted, which is
// safe because inode numbers are never reused. It also releases nodes that were moved to a place
// where the `dlmfs` view cannot create them (see [IsInDomain]).
func (d *Names) applyChanges(changes []state.Change) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range changes {
		switch c := &changes[i]; {
		case len(d.names) == 0:
			return
		case c.Kind == state.NodeRemoved:
			delete(d.names, c.Ino)
		case c.Kind == state.NodeMoved && c.Parent != c.NewParent:
			ino, wasDomain := c.Ino, c.Dir && c.Parent == state.Root
			if wasDomain || d.names[ino] != nil {
				d.background.Go(func() { d.releaseMoved(ino, wasDomain) })
			}
		}
	}
}

// releaseMoved calls Release for a node that has been moved, if the `dlmfs` view does not support
// its new location. If the node used to be a top-level directory (wasDomain), the files inside it
// are treated likewise.
func (d *Names) releaseMoved(ino uint64, wasDomain bool) {
	d.releaseIfOutside(ino)
	if wasDomain {
		for n := range d.host.View().ReadDir(ino, "") {
			d.releaseIfOutside(n.Ino)
		}
	}
}

// releaseIfOutside calls Release for a node that the `dlmfs` view does not support. That view
// supports only top-level directories and the files directly inside them.
func (d *Names) releaseIfOutside(ino uint64) {
	view := d.host.View()
	if n := view.Node(ino); n != nil && !IsInDomain(view, n) {
		d.Release(ino)
	}
}

// ReleaseAll empties the set of names and releases the NL lock held for each. The resources stay in
// the tree. It is called when the host shuts down or its last `dlmfs` mount ends.
func (d *Names) ReleaseAll() {
	d.mu.Lock()
	names := slices.Collect(maps.Values(d.names))
	clear(d.names)
	d.mu.Unlock()
	for _, n := range names {
		d.host.Release(&n.lock)
	}
	d.background.Wait()
}

// Has reports whether a node is listed in this host's `dlmfs` mounts, that is, whether it has been
// added with Acquire and not removed or released since.
func (d *Names) Has(ino uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[ino]
	return n != nil && !n.removed
}

// IsRemoved reports whether a local program has removed a node's name through the `dlmfs` view.
// Such a removal hides the name on this host, but the node stays in the tree while other hosts use
// it.
func (d *Names) IsRemoved(ino uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[ino]
	return n != nil && n.removed
}

// IsInUse reports whether a local program has locked a node, through any mount view. The daemon's
// own NL lock on the node (see Acquire) does not count.
func (d *Names) IsInUse(ino uint64) bool {
	d.mu.Lock()
	n := d.names[ino]
	d.mu.Unlock()
	if n == nil {
		n = new(nameEntry)
	}
	return d.host.IsLocked(ino, &n.lock)
}

// Generation returns a node's FUSE generation number. The number starts at 1, and increases each
// time the node's name is removed on this host. A recreated name needs a new generation, because
// the kernel never reuses an inode that it has seen removed.
func (d *Names) Generation(ino uint64) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.names[ino]; n != nil {
		return 1 + n.removals
	}
	return 1
}

// ensureEntry returns the nameEntry for a node, creating it if necessary. It returns nil if the
// node was removed on this host, unless a program is creating it again (made is true). In that
// case, it clears the removal.
func (d *Names) ensureEntry(ino uint64, made bool) *nameEntry {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[ino]
	switch {
	case n == nil:
		n = new(nameEntry)
		d.names[ino] = n
	case made:
		n.removed = false
	case n.removed:
		return nil
	}
	return n
}

// Acquire makes a node appear in the listings of this host's `dlmfs` mounts. It also takes an NL
// lock, so that other hosts cannot delete the node. Failing to get that lock is not an error.
//
// Acquire returns false if the node has been deleted from the tree, or if Remove has hidden it on
// this host. If a program is creating the name, pass true for the made parameter to undo Remove.
func (d *Names) Acquire(c *lockd.Call, ino uint64, made bool) bool {
	n := d.ensureEntry(ino, made)
	if n == nil {
		return false
	}
	if n.lock.Mode() == queue.NL && d.host.CheckLock(&n.lock) == nil {
		return true
	}

	if n.turn.Enter(c, false) != 0 {
		return true
	}
	defer n.turn.Leave()
	if n.lock.Mode() == queue.NL && d.host.CheckLock(&n.lock) == nil {
		return true
	}

	c.ParkOnce()
	d.host.Release(&n.lock) // any existing lock belongs to an earlier session
	holder := &lockd.Call{UID: c.UID, IsDaemon: true}
	err := d.host.Lock(holder, &n.lock, lockd.Request{Ino: ino, Mode: queue.NL, Flags: queue.Expedite, Wait: acquireNameTimeout})
	if errors.Is(err, state.NotFound) {
		d.mu.Lock()
		delete(d.names, ino)
		d.mu.Unlock()
		return false
	}

	if d.IsRemoved(ino) { // removed through another mount since ensureEntry checked
		d.host.Release(&n.lock)
		return false
	}
	// If the name was released before we requested the lock, nothing else would release the lock.
	if !d.isCurrent(ino, n) {
		d.host.Release(&n.lock)
	}
	// The node may have been created outside a domain, or moved out before we claimed it.
	d.releaseIfOutside(ino)
	return true
}

// isCurrent reports whether n is still the entry registered for ino.
func (d *Names) isCurrent(ino uint64, n *nameEntry) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.names[ino] == n
}

// RetryUnlocked retries a removal or rename that the NL locks from Acquire may have blocked. It is
// meant for mount views other than `dlmfs`.
//
// It releases the NL locks on the given inodes, skipping any inode that a local program is using.
// If at least one lock was released, it calls operation. The locks are reacquired if operation
// fails.
func (d *Names) RetryUnlocked(c *lockd.Call, inos []uint64, operation func() (ok bool)) {
	users := map[uint64]uint32{}
	for _, ino := range inos {
		d.mu.Lock()
		n := d.names[ino]
		d.mu.Unlock()
		if n != nil && !d.IsInUse(ino) {
			if lock, isHeld := d.host.DescribeLock(&n.lock); isHeld {
				users[ino] = lock.UID
				d.host.Release(&n.lock)
			}
		}
	}

	ok := len(users) > 0 && operation()
	for ino, uid := range users {
		if ok {
			d.Release(ino)
		} else if d.Has(ino) {
			d.Acquire(&lockd.Call{UID: uid, Park: c.ParkOnce}, ino, false)
		}
	}
}

// Release undoes Acquire. This host's `dlmfs` mounts stop listing the node, and its NL lock is
// released. Unlike after Remove, a later lookup still finds the node and lists it again.
func (d *Names) Release(ino uint64) {
	d.mu.Lock()
	n := d.names[ino]
	delete(d.names, ino)
	d.mu.Unlock()
	if n != nil {
		d.host.Release(&n.lock)
	}
}

// Remove hides a node's name in this host's `dlmfs` mounts. It also releases the NL lock from
// Acquire, so that the node can be deleted once no other host uses it.
func (d *Names) Remove(ino uint64) {
	d.mu.Lock()
	n := d.names[ino]
	if n == nil {
		n = new(nameEntry)
		d.names[ino] = n
	}
	n.removed = true
	n.removals++
	d.mu.Unlock()
	d.host.Release(&n.lock)
}

// NameHandover is a name's state as handed over in a reload. It follows the compatibility rules of
// fs.Handover.
type NameHandover struct {
	Ino      uint64
	Removed  bool
	Removals uint64
	Lock     lockd.LockHandover
}

// Export returns the state of every name that this host lists or hides in its `dlmfs` mounts. A
// reload passes the result to the new daemon.
func (d *Names) Export() (list []NameHandover) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ino, n := range d.names {
		list = append(list, NameHandover{Ino: ino, Removed: n.removed, Removals: n.removals, Lock: n.lock.Export()})
	}
	return list
}

// Restore imports one entry that the previous daemon's Export returned. It does nothing if another
// of the host's mounts has already imported that entry.
func (d *Names) Restore(x NameHandover) {
	d.mu.Lock()
	if d.names[x.Ino] != nil {
		d.mu.Unlock()
		return
	}
	n := &nameEntry{removed: x.Removed, removals: x.Removals}
	d.names[x.Ino] = n
	d.mu.Unlock()
	if x.Lock.Held.Mode != queue.None || x.Lock.Lost {
		d.host.ImportLock(&n.lock, x.Ino, x.Lock)
	}
}
