package fs

import (
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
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
	// blocksFlock means that core.flockBlocker counts this open; see directories_flock.go.
	blocksFlock bool

	mu     sync.Mutex
	lockID uint64 // ID of the handle for the directory's lock, or 0; see ensureLockHandle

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

// addEntry adds an entry to a reply. It returns false if the reply is full.
type addEntry func(fuse.DirEntry) bool

// readDir fails if the host has no lease. OPENDIR must not, because a directory's descriptor can
// also request its lock.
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

// dropView copies a directory's entries out of the state.View that is being listed, so that the
// view can be freed. It must not hold d.mu while copying. A READDIR waits for that mutex without
// parking, so holding it would stall the whole mount.
func (d *dirHandle) dropView(view *state.View) {
	d.dirs.listingCopies.mu.Lock()
	defer d.dirs.listingCopies.mu.Unlock()

	d.mu.Lock()
	charge := memory.Charge{UID: d.charge.UID}
	hasEnded := d.view != view
	d.mu.Unlock()
	if hasEnded {
		return
	}

	var copied *fixedListing
	if d.dirs.chargeListing(&charge, view, d.ino) == nil {
		copied = d.dirs.copyListing(view, d.ino)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.view == view {
		d.view = nil
		d.listingCopy = copied
		d.isDropped = copied == nil
		if copied != nil {
			d.charge = charge
			return
		}
	}
	d.dirs.host.Memory().Set(&charge, 0)
}

func (d *dirHandle) export(map[uint32]int) FileHandover {
	d.mu.Lock()
	view := d.view
	d.mu.Unlock()
	if view != nil {
		d.dropView(view)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	x := &DirHandover{Ino: d.ino, IsDropped: d.isDropped, Thread: d.opener, Opened: d.openedAt, LockID: d.lockID, BlocksFlock: d.blocksFlock}
	if d.listingCopy != nil {
		x.Entries = d.listingCopy.entries
	}
	return FileHandover{Dir: x}
}

// The kernel handles flock(2) on a directory itself, but forwards ioctl(2). Through ioctls, a
// directory descriptor can therefore hold the directory's lock, just like a descriptor of
// DIR/.lock. Its first such request creates a handle, which has its own ID in the handle table and
// is closed by the directory's RELEASEDIR.
//
// The kernel sends neither POLL nor FLUSH for a directory, so the holder of such a lock cannot wait
// for notices or write the directory's value.

// isDirectoryIoctl reports whether an ioctl is supported on directory descriptors.
func isDirectoryIoctl(cmd uint32) bool {
	switch cmd {
	case ioc.CmdInfo, ioc.CmdRequest, ioc.CmdConvert, ioc.CmdCancel, ioc.CmdRelease, ioc.CmdEndPersistence,
		ioc.CmdToken, ioc.CmdSequencer, ioc.CmdUpdate:
		return true
	}
	return false
}

func (d *dirHandle) handleForIoctl(c *lockd.Call, cmd uint32) (*handle, syscall.Errno) {
	if !isDirectoryIoctl(cmd) || d.dirs.rules.hasDomains {
		return nil, 0
	}
	return d.ensureLockHandle(c)
}

// ensureLockHandle returns the handle for the directory's lock, creating it on the first call. The
// first caller's permissions on the directory determine which locks can be taken through that
// handle.
func (d *dirHandle) ensureLockHandle(c *lockd.Call) (*handle, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if h := d.dirs.handles.getHandle(d.lockID); h != nil {
		return h, 0
	}

	n := d.dirs.host.View().Node(d.ino)
	switch {
	case n == nil:
		return nil, syscall.ESTALE
	case !d.dirs.permissions.VisibilityOf(c).User.MaySearch(n): // same as opening DIR/.lock
		return nil, syscall.EACCES
	}
	if err := d.dirs.host.Memory().Check(c.UID, fileBytes); err != nil {
		return nil, errno(err, lockCall)
	}

	h := d.dirs.handleParts.newHandle(d.ino, opening{node: d.ino, thread: d.opener, uid: c.UID, openedAt: d.openedAt})
	h.permissions = d.dirs.permissions.OnFile(c, n, 0)
	d.dirs.host.NoteHeirClose(&h.lock) // without FLUSH, we never see an heir's close
	d.dirs.openNodes.Add(d.ino, c.UID, false)
	d.lockID = d.dirs.handles.add(h, c.UID)
	return h, 0
}

// blockFlock keeps programs from locking a directory exclusively with flock(2) until d is closed,
// unless the open is exempt. It must return before the reply, since that call can follow immediately.
func (d *dirHandle) blockFlock(in *fuse.OpenIn) fuse.Status {
	isListing := in.Flags&listingFlags == listingFlags
	if d.dirs.flockBlocker == nil || isListing || d.dirs.opensLockspace(in) {
		return fuse.OK
	}
	if err := d.dirs.flockBlocker.Block(d.ino, func() { d.dirs.park(&in.InHeader) }); err != nil {
		return fuse.Status(syscall.ENOTCONN)
	}
	d.blocksFlock = true
	return fuse.OK
}
