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

// Names is the set of names that a host has claimed through its `dlmfs` mounts. Each name belongs
// to either a domain (a top-level directory) or a lock file inside a domain.
type Names struct {
	host *lockd.Host

	background sync.WaitGroup // running calls of releaseMoved

	mu    sync.Mutex
	names map[uint64]*nameEntry // by inode
}

// nameEntry is a name that this host has claimed, or that it has removed locally while other hosts
// still have it.
type nameEntry struct {
	turn     await.Turnstile // serializes requests for lock
	lock     lockd.Lock      // the NL lock that claims the name
	removed  bool            // guarded by Names.mu
	removals uint64          // number of removals on this host; guarded by Names.mu
}

// acquireNameTimeout limits the wait for the NL lock that claims a name, because the kernel keeps
// the directory locked in the meantime. The NL lock only keeps other hosts from removing the name.
// Giving up is therefore harmless if the cluster has no quorum, since no host can remove it then.
const acquireNameTimeout = time.Second

// NewNames returns an empty set of names. It must be called before the host is started.
func NewNames(host *lockd.Host) *Names {
	d := &Names{host: host, names: make(map[uint64]*nameEntry)}
	host.OnChange(func(_ uint64, changes []state.Change, _ []any) { d.applyChanges(changes) })
	host.OnDrain(d.ReleaseAll) // so that shutdown does not wait for the NL locks
	return d
}

// IsInDomain reports whether a node is a dlmfs domain (a top-level directory) or a lock file
// directly inside one. Other nodes can be created through the other mount views.
func IsInDomain(view *state.View, n *state.Node) bool {
	if n.Dir {
		return n.Parent == state.Root
	}
	parent := view.Node(n.Parent)
	return parent != nil && parent.Parent == state.Root && !n.Symlink
}

// applyChanges updates the claimed names after changes to the tree. It drops the claims on
// resources that were moved out of a dlmfs domain (a top-level directory). It also forgets deleted
// resources, whose inode numbers are never reused.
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

// releaseMoved drops this host's claim on a moved node's name if the node is no longer in a dlmfs
// domain (a top-level directory). If the node was itself a domain, it does the same for the lock
// files inside it.
func (d *Names) releaseMoved(ino uint64, wasDomain bool) {
	d.releaseIfOutside(ino)
	if wasDomain {
		for n := range d.host.View().ReadDir(ino, "") {
			d.releaseIfOutside(n.Ino)
		}
	}
}

// releaseIfOutside drops this host's claim on a node's name, unless the node is a dlmfs domain (a
// top-level directory) or a lock file in one.
func (d *Names) releaseIfOutside(ino uint64) {
	view := d.host.View()
	if n := view.Node(ino); n != nil && !IsInDomain(view, n) {
		d.Release(ino)
	}
}

// ReleaseAll releases all names without deleting their resources. It is called when the host shuts
// down or its last `dlmfs` mount ends.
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

// Has reports whether this host has claimed a node's name.
func (d *Names) Has(ino uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[ino]
	return n != nil && !n.removed
}

// IsRemoved reports whether a name that still exists in the tree has been removed on this host.
func (d *Names) IsRemoved(ino uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[ino]
	return n != nil && n.removed
}

// IsInUse reports whether a local program has locked a node, through any mount view. The NL lock
// that claims the name does not count.
func (d *Names) IsInUse(ino uint64) bool {
	d.mu.Lock()
	n := d.names[ino]
	d.mu.Unlock()
	if n == nil {
		n = new(nameEntry)
	}
	return d.host.IsLocked(ino, &n.lock)
}

// Generation returns a node's FUSE generation number, which starts at 1 and increases each time its
// name is removed on this host. A recreated name needs a new generation, because the kernel never
// reuses a node that it has seen removed.
func (d *Names) Generation(ino uint64) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.names[ino]; n != nil {
		return 1 + n.removals
	}
	return 1
}

// ensureEntry returns a name's entry, creating it if necessary. It returns nil if the name has been
// removed on this host, unless the made argument says that a program is recreating the name.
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

// Acquire claims a name in the tree for this host, by taking an NL lock on it. The made argument
// must be true if a program is creating the name. Acquire returns false if the resource has been
// deleted, or if the name has been removed on this host and is not being recreated. If the NL lock
// cannot be taken for any other reason, the claim still succeeds.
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

// RetryUnlocked retries a removal or rename that was made through another mount view. The operation
// may have been blocked by the NL locks with which this host claims its dlmfs names. RetryUnlocked
// first releases those locks on the given inodes, except on inodes that a local program is using.
// It reacquires them if the operation fails. If there is no lock to release, it does not retry.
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

// Release drops this host's claim on a name, as if the name had never been looked up.
func (d *Names) Release(ino uint64) {
	d.mu.Lock()
	n := d.names[ino]
	delete(d.names, ino)
	d.mu.Unlock()
	if n != nil {
		d.host.Release(&n.lock)
	}
}

// Remove hides a name on this host and releases its NL lock.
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

// Export returns all names for the next daemon.
func (d *Names) Export() (list []NameHandover) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ino, n := range d.names {
		list = append(list, NameHandover{Ino: ino, Removed: n.removed, Removals: n.removals, Lock: n.lock.Export()})
	}
	return list
}

// Restore imports a name from the previous daemon, unless it has already been imported through
// another of the host's mounts.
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
