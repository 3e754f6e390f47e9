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

// dirHandle is an open directory of the tree. Each pass over the listing shows the directory as it
// was when that pass started.
//
// The handle keeps a state.View for that purpose, but a view keeps all of its values in memory.
// After maxViewTime, the handle therefore copies the entries and drops the view.
type dirHandle struct {
	dirs     *directories
	ino      uint64
	opener   uint32        // thread ID
	openedAt time.Duration // on the host's clock
	// blocksFlock means that FS.flockBlocker counts this open; see flock_directory.go.
	blocksFlock bool

	mu     sync.Mutex
	lockID uint64 // ID of the handle for the directory's lock, or 0; see ioctl_directory.go

	view       *state.View
	nextOffset uint64 // the offset of the entry that follows the last name listed
	lastName   string // the last name listed

	viewTimer *time.Timer // calls dropView; nil before the first listing
	// listingCopy is a copy of the directory's entries. If it is not nil, entries are read from it
	// instead of from the state.View. The copy is made when a listing takes longer than
	// maxViewTime, or is handed over in a reload.
	listingCopy *fixedListing
	charge      memory.Charge // for listingCopy
	isDropped   bool          // the copy exceeded the memory limit, so the listing cannot continue
}

// maxViewTime is how long a listing may keep its state.View before it must copy the entries.
const maxViewTime = time.Second

// firstEntry is the offset of the first real entry in a listing. Offset 0 is "." and 1 is "..".
const firstEntry = 2

// maxCachedEntries is the size of the largest directory whose listing the kernel may cache. Caching
// a larger listing would slow down `ls -l`. With a cached listing, the kernel refreshes expired
// attributes with one GETATTR per entry, whereas a single READDIRPLUS covers hundreds of entries.
const maxCachedEntries = 200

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

// addEntry adds an entry to a reply. It returns false if the reply is full.
type addEntry func(fuse.DirEntry) bool

// readDir fails if the host has no lease. OPENDIR must not, because a directory's descriptor can also
// request its lock.
func (d *dirHandle) readDir(in *fuse.ReadIn, add addEntry) fuse.Status {
	if err := d.dirs.host.CheckView(); err != nil {
		return status(err, treeCall)
	}
	if d.isFarSeek(in.Offset) {
		d.dirs.park(&in.InHeader)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isDropped && in.Offset > 0 {
		return status(memory.ErrLimit, treeCall)
	}
	d.list(in.Offset, add)
	return fuse.OK
}

func (d *dirHandle) list(offset uint64, add addEntry) {
	if offset > 0 && d.listingCopy != nil {
		d.listingCopy.list(offset, add)
		return
	}
	if offset == 0 || d.view == nil {
		d.resetListing()
		view := d.dirs.host.View()
		d.view = view
		d.nextOffset = firstEntry
		d.lastName = ""
		d.viewTimer = time.AfterFunc(maxViewTime, func() { d.dropView(view) })
	}

	dir := d.view.Node(d.ino)
	if dir == nil {
		return // the directory was removed, so it is empty
	}
	if offset == 0 && !add(fuse.DirEntry{Name: ".", Ino: d.ino, Mode: syscall.S_IFDIR, Off: 1}) {
		return
	}
	if offset <= 1 && !add(fuse.DirEntry{Name: "..", Ino: max(dir.Parent, rootIno), Mode: syscall.S_IFDIR, Off: firstEntry}) {
		return
	}

	d.seek(max(offset, firstEntry))
	for name, n := range d.view.Entries(d.ino, d.lastName) {
		if !d.dirs.dlmfs.isListed(n.Ino) {
			d.nextOffset++
			d.lastName = name
			continue
		}
		ino, mode := n.Ino, fileType(n)
		shownName := name
		if name == lockName && d.dirs.nameRules.isShadowedDir(d.view, d.ino, shadowedDirName) {
			shownName = shadowedDirName
		} else if d.dirs.isLockName(name) {
			ino, mode = d.ino|nodeid.LockFileBit, syscall.S_IFREG
		}
		if !add(fuse.DirEntry{Name: shownName, Ino: ino, Mode: mode, Off: d.nextOffset + 1}) {
			return
		}
		d.nextOffset++
		d.lastName = name
	}
}

// resetListing frees the source of the current listing, which is either a state.View or a copy of
// the directory's entries. The caller must hold mu.
func (d *dirHandle) resetListing() {
	if d.viewTimer != nil {
		d.viewTimer.Stop()
	}
	d.view = nil
	d.listingCopy = nil
	d.isDropped = false
	d.dirs.host.Memory().Set(&d.charge, 0)
}

func (d *dirHandle) release(uint64) {
	d.mu.Lock()
	d.resetListing()
	lockID := d.lockID
	d.mu.Unlock()
	d.dirs.handles.release(lockID)
	if d.blocksFlock {
		d.dirs.flockBlocker.Unblock(d.ino)
	}
}

func (d *dirHandle) fixedBytes() int { return fileBytes }

// noteSessionLoss invalidates the cached listing.
func (d *dirHandle) noteSessionLoss() { d.dirs.invalidations.Inode(0, d.ino, 0, 0) }

// isFarSeek reports whether reaching the offset requires skipping many entries. Such a seek is
// slow, so another goroutine should take over reading from the kernel in the meantime.
func (d *dirHandle) isFarSeek(offset uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	isSequential := d.view != nil && offset == d.nextOffset
	return offset > maxCachedEntries && d.listingCopy == nil && !isSequential
}

// seek positions the listing at offset. For sequential reads, it is already there.
func (d *dirHandle) seek(offset uint64) {
	if offset == d.nextOffset {
		return
	}
	d.nextOffset, d.lastName = firstEntry, ""
	for name := range d.view.Entries(d.ino, "") {
		if d.nextOffset == offset {
			return
		}
		d.nextOffset++
		d.lastName = name
	}
}

// fixedListing is an immutable list of directory entries. It serves as the open file for a
// directory in .lockfs, and as a dirHandle's copy of its entries. Entries with an empty name are
// skipped.
type fixedListing struct{ entries []fuse.DirEntry }

func (l *fixedListing) readDir(in *fuse.ReadIn, add addEntry) fuse.Status {
	l.list(in.Offset, add)
	return fuse.OK
}

func (l *fixedListing) list(offset uint64, add addEntry) {
	for i := offset; i < uint64(len(l.entries)); i++ {
		e := l.entries[i]
		e.Off = i + 1
		if e.Name != "" && !add(e) {
			return
		}
	}
}

func (l *fixedListing) fixedBytes() int { return fileBytes + l.size() }

func (l *fixedListing) release(uint64) {}

func (l *fixedListing) export(map[uint32]int) FileHandover {
	return FileHandover{Dir: &DirHandover{Entries: l.entries}}
}
