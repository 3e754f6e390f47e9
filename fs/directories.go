package fs

import (
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// directories opens and lists directories.
type directories struct {
	*core
	control     *controldir.FS
	dlmfs       *dlmfsView
	ephemeral   *ephemeralFiles
	freshness   *freshness
	handleParts *handleParts
	nameRules   *nameRules
	staleCalls  *staleCalls

	listingCopies listingCopies
}

// maxCachedEntries is the size of the largest directory whose listing the kernel may cache. Caching
// a larger listing would slow down `ls -l`. With a cached listing, the kernel refreshes expired
// attributes with one GETATTR per entry, whereas a single READDIRPLUS covers hundreds of entries.
const maxCachedEntries = 200

// isLargeDir reports whether a directory has more than maxCachedEntries entries.
func isLargeDir(view *state.View, dir uint64) bool {
	entries := 0
	for range view.Entries(dir, "") {
		entries++
		if entries > maxCachedEntries {
			return true
		}
	}
	return false
}

// open opens a directory. Unless the directory is large or has short-lived files, the kernel
// caches its listing until an entry changes.
func (ds *directories) open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if st := ds.refuseFlockCommand(in); st != fuse.OK {
		return st
	}
	if nodeid.IsControl(in.NodeId) {
		return ds.openControlDir(cancel, in, out)
	}
	n := ds.node(in.NodeId)
	if n == nil {
		n = ds.staleCalls.removedNode(&in.InHeader, in.NodeId)
	}
	switch {
	case n == nil:
		return fuse.Status(syscall.ESTALE)
	case !n.Dir:
		return fuse.ENOTDIR
	}

	if st := ds.ephemeral.awaitDeletion(&in.InHeader, cancel, n.Ino, ""); st != fuse.OK {
		return st
	}
	ds.freshness.awaitInvalidations(&in.InHeader, cancel)
	if ds.mayCacheListing(n) {
		out.OpenFlags = fuse.FOPEN_CACHE_DIR | fuse.FOPEN_KEEP_CACHE
	}
	d := &dirHandle{dirs: ds, ino: n.Ino, opener: in.Pid, openedAt: ds.host.Now(), charge: memory.Charge{UID: in.Uid}}
	if st := d.blockFlock(in); st != fuse.OK {
		return st
	}
	return ds.addFile(in, d, out)
}

func (ds *directories) mayCacheListing(dir *state.Node) bool {
	if ds.cacheTime() <= 0 || ds.rules.hasDomains {
		return false
	}
	return !dir.HasShortLivedFiles() && !isLargeDir(ds.host.View(), dir.Ino)
}

// openControlDir handles the OPENDIR of .lockfs or of a directory below it.
func (ds *directories) openControlDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if err := ds.control.CheckListing(in.NodeId); err != nil {
		return status(err, treeCall)
	}
	return ds.control.List(ds.call(&in.InHeader, cancel), in.NodeId, func(entries []fuse.DirEntry) fuse.Status {
		return ds.addFile(in, &fixedListing{entries}, out)
	})
}

func (ds *directories) importDir(x *DirHandover, uid uint32) *dirHandle {
	d := &dirHandle{dirs: ds, ino: x.Ino, opener: x.Thread, openedAt: x.Opened, lockID: x.LockID, charge: memory.Charge{UID: uid}}
	d.isDropped = x.IsDropped
	if x.BlocksFlock {
		d.blocksFlock = true
		ds.flockBlocker.Restore(d.ino)
	}
	if x.Entries != nil {
		d.listingCopy = &fixedListing{x.Entries}
		ds.host.Memory().Set(&d.charge, d.listingCopy.size())
	}
	return d
}

// listingCopies limits the work that a mount spends on copying directory listings. A listing reads
// from a state.View, which keeps that whole state in memory, so a slow listing switches to a copy
// of its entries.
//
// The per-user memory limit does not bound this work, because even a refused copy takes time. A
// program can start thousands of listings of a large directory per second.
type listingCopies struct {
	mu           sync.Mutex     // held while a copy is made
	refusedSizes map[uint64]int // by directory: size of a copy that exceeded the memory limit
	resetAt      time.Duration  // when refusedSizes is next cleared, on the host's clock
}

// chargeListing measures a directory's listing, and charges a user for the memory that a copy will
// need. It fails if that would exceed their limit. Measuring is slow, so a recently refused size is
// remembered, and the call fails immediately if that size still does not fit. The caller must hold
// listingCopies.mu.
func (ds *directories) chargeListing(charge *memory.Charge, view *state.View, dir uint64) error {
	c, ledger := &ds.listingCopies, ds.host.Memory()
	if c.refusedSizes == nil || ds.host.Now() > c.resetAt {
		c.refusedSizes, c.resetAt = make(map[uint64]int), ds.host.Now()+maxViewTime
	}
	if err := ledger.Check(charge.UID, c.refusedSizes[dir]); err != nil {
		return err
	}

	bytes, began := 0, ds.host.Now()
	for name := range view.Entries(dir, "") {
		bytes += entryBytes(name)
	}
	err := ledger.TrySet(charge, bytes)
	if err != nil {
		c.refusedSizes[dir] = bytes
		c.resetAt += ds.host.Now() - began // so that the record outlasts a slow measurement
	}
	return err
}

// copyListing returns a copy of a directory's listing. Element i of the copy is the entry at
// READDIR offset i. An entry that the mount does not list is represented by a placeholder with an
// empty name.
func (ds *directories) copyListing(view *state.View, dir uint64) *fixedListing {
	var list []fuse.DirEntry
	all := dirHandle{dirs: ds, ino: dir, view: view, nextOffset: firstEntry}
	all.list(1, func(e fuse.DirEntry) bool {
		list = append(list, make([]fuse.DirEntry, int(e.Off)-1-len(list))...)
		list = append(list, e)
		return true
	})
	return &fixedListing{list}
}
