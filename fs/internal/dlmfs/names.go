// Package dlmfs keeps the names that a host has through its mounts of the view dlmfs.
//
// With the kernel's dlmfs each host has names of its own. To remove a name gives up this host's
// part in the resource, and the resource is deleted when no host has the name. Here all hosts have
// one tree. So a host holds an NL lock on a resource whose name it has: that excludes nothing but
// the removal of the resource.
//
//	LOOKUP, MKNOD, MKDIR ──► the host takes NL
//	UNLINK, RMDIR        ──► it releases NL ──┬─ no other host has a lock: the resource is deleted,
//	                                          │  with its value
//	                                          └─ else it remains, and on this host the name is
//	                                             absent until a program makes it again
//
// A listing shows the names that this host has. A program that looks up a name of another host
// finds it. If the program may write there, this host has the name too from then on. The NL lock
// counts against the limits of that program's user. Beyond them the host has the name without a
// lock.
//
// The NL locks of a host end with its session. So a host has no names after a crash or restart.
// Resources whose name only this host had remain in the tree, with their values, until a host looks
// the name up and removes it.
//
// The other views show the whole tree. There a name can be removed if no other host has it and no
// program of this host uses it.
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

// Names are the names that a host has through its mounts of the view dlmfs: domains, and locks in
// them.
type Names struct {
	host *lockd.Host

	background sync.WaitGroup // calls of releaseMoved

	mu    sync.Mutex
	names map[uint64]*nameEntry // by inode
}

// nameEntry is a name that this host has, or that it has removed and that remains for other hosts.
type nameEntry struct {
	turn     await.Turnstile // guards the requests for lock
	lock     lockd.Lock      // NL
	removed  bool            // guarded by Names.mu
	removals uint64          // number of removals on this host; guarded by Names.mu
}

// acquireNameTimeout bounds the wait for the lock of a name, during which the kernel holds the lock
// of the directory. Without the lock the name is safe as long as the cluster has no quorum, since
// then no host can remove it.
const acquireNameTimeout = time.Second

// NewNames returns the names of a host that has not been started yet. There are none.
func NewNames(host *lockd.Host) *Names {
	d := &Names{host: host, names: make(map[uint64]*nameEntry)}
	host.OnChange(func(_ uint64, changes []state.Change, _ []any) { d.applyChanges(changes) })
	host.OnDrain(d.ReleaseAll) // a host that shuts down need not wait for these locks
	return d
}

// IsInDomain reports whether a node is a domain or a lock in one. Programs can make other nodes
// through the other views.
func IsInDomain(view *state.View, n *state.Node) bool {
	if n.Dir {
		return n.Parent == state.Root
	}
	parent := view.Node(n.Parent)
	return parent != nil && parent.Parent == state.Root && !n.Symlink
}

// applyChanges drops the names of removed resources, whose inode numbers are not reused. It
// releases those that were moved out of a domain.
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

// releaseMoved releases the name of a moved node if it is not in a domain, and for a former domain
// also the names of its locks.
func (d *Names) releaseMoved(ino uint64, wasDomain bool) {
	d.releaseIfOutside(ino)
	if wasDomain {
		for n := range d.host.View().ReadDir(ino, "") {
			d.releaseIfOutside(n.Ino)
		}
	}
}

// releaseIfOutside releases the name of a node that is not in a domain.
func (d *Names) releaseIfOutside(ino uint64) {
	view := d.host.View()
	if n := view.Node(ino); n != nil && !IsInDomain(view, n) {
		d.Release(ino)
	}
}

// ReleaseAll releases all names, when the host shuts down or its last mount of the view ends. The
// resources remain.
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

// Has reports whether this host has a name.
func (d *Names) Has(ino uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[ino]
	return n != nil && !n.removed
}

// IsRemoved reports whether a name in the tree was removed on this host.
func (d *Names) IsRemoved(ino uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[ino]
	return n != nil && n.removed
}

// IsInUse reports whether a program of this host uses a name, through any view.
func (d *Names) IsInUse(ino uint64) bool {
	d.mu.Lock()
	n := d.names[ino]
	d.mu.Unlock()
	if n == nil {
		n = new(nameEntry)
	}
	return d.host.IsLocked(ino, &n.lock)
}

// Generation returns a number, from 1, that grows with each removal of a name on this host. The
// kernel needs it when the name is made again, because it never uses a removed node again.
func (d *Names) Generation(ino uint64) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.names[ino]; n != nil {
		return 1 + n.removals
	}
	return 1
}

// ensureEntry returns the entry of a name, which it makes if necessary. It returns nil if the name
// is removed on this host, unless made says that a program is making it.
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

// Acquire gives this host a name that is in the tree. It returns false if the resource was removed,
// or if the name is removed on this host and made does not say that a program is making it.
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
	d.host.Release(&n.lock) // the lock may be one of an earlier session
	holder := &lockd.Call{UID: c.UID, IsDaemon: true}
	err := d.host.Lock(holder, &n.lock, lockd.Request{Ino: ino, Mode: queue.NL, Flags: queue.Expedite, Wait: acquireNameTimeout})
	if errors.Is(err, state.NotFound) {
		d.mu.Lock()
		delete(d.names, ino)
		d.mu.Unlock()
		return false
	}
	if d.IsRemoved(ino) { // through another mount, since the check in ensureEntry
		d.host.Release(&n.lock)
		return false
	}
	// the name was released before its lock was requested, so nothing else would release that lock
	if !d.isCurrent(ino, n) {
		d.host.Release(&n.lock)
	}
	// the node may have been made there, or moved before the host had the name
	d.releaseIfOutside(ino)
	return true
}

// isCurrent reports whether an entry is still that of its name.
func (d *Names) isCurrent(ino uint64, n *nameEntry) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.names[ino] == n
}

// RetryUnlocked releases the locks of those names that no program of this host uses, and repeats an
// operation that removes or moves them through another view. The host keeps the names unless the
// operation succeeds. If there is no such name, RetryUnlocked does nothing.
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

// Release ends this host's part in a name, as if it had never looked the name up.
func (d *Names) Release(ino uint64) {
	d.mu.Lock()
	n := d.names[ino]
	delete(d.names, ino)
	d.mu.Unlock()
	if n != nil {
		d.host.Release(&n.lock)
	}
}

// Remove removes a name on this host, and releases its lock.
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

// NameHandover is a name as the next daemon gets it. Its fields follow the rules of fs.Handover.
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

// Restore takes over a name of the daemon before, unless another mount of the host has done so.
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
