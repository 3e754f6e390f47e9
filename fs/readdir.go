package fs

import (
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// dirHandle is an open directory of the tree. A listing from its beginning to its end shows the
// state at its beginning.
//
// A view keeps all values of its time in memory. So after maxViewTime the handle copies the listing
// and drops the view.
type dirHandle struct {
	ino      uint64
	opener   uint32        // the thread
	openedAt time.Duration // by the clock of the host

	mu     sync.Mutex
	lockID uint64 // of the handle for the directory's lock, see ioctl_directory.go; 0: none

	view       *state.View
	nextOffset uint64 // the offset of the entry that follows the last name listed
	lastName   string // the last name listed

	viewTimer *time.Timer // calls dropView; nil before the first listing
	// in place of the view, also if the listing began in the daemon before; nil: none
	listingCopy *fixedListing
	charge      memory.Charge // for copied
	isDropped   bool          // the user got no memory for the copy, so the listing cannot go on
}

// maxViewTime is how long a listing keeps its view.
const maxViewTime = time.Second

// firstEntry is the offset of the first entry in the order of names. 0 is ".", 1 is "..".
const firstEntry = 2

// maxCachedEntries is the size up to which the kernel caches the listing of a directory. With a
// cached listing `ls -l` has to send a GETATTR for each entry whose attributes have expired. A
// listing from here brings the attributes of some hundred entries at once.
const maxCachedEntries = 200

// isLargeDir reports whether a directory has more than maxCachedEntries.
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

// OpenDir opens a directory. Unless the directory is large or ephemeral, the kernel caches its
// listing until an entry changes.
func (f *FS) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if nodeid.IsControl(in.NodeId) {
		return f.openControlDir(cancel, in, out)
	}
	n := f.node(in.NodeId)
	if n == nil {
		n = f.removedNode(&in.InHeader, in.NodeId)
	}
	switch {
	case n == nil:
		return fuse.Status(syscall.ESTALE)
	case !n.Dir:
		return fuse.ENOTDIR
	}
	if st := f.awaitEphemeral(&in.InHeader, cancel, n.Ino, ""); st != fuse.OK {
		return st
	}
	f.awaitInvalidations(&in.InHeader, cancel)
	if f.cacheTime() > 0 && !f.rules.hasDomains && !n.Ephemeral && !isLargeDir(f.host.View(), n.Ino) {
		out.OpenFlags = fuse.FOPEN_CACHE_DIR | fuse.FOPEN_KEEP_CACHE
	}
	return f.addFile(in, &dirHandle{ino: n.Ino, opener: in.Pid, openedAt: f.host.Now(), charge: memory.Charge{UID: in.Uid}}, out)
}

// ReadDir lists a directory. It never lists .lockfs and aliases, and .lock only if the tree has
// such an entry.
func (f *FS) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return f.readEntries(in, out.AddDirEntry)
}

// ReadDirPlus lists a directory and looks up its entries at the same time, which saves `ls -l` a
// request for each. The kernel sends it as long as the program does look at the entries.
//
// The attributes are those of the present state, even if the listing is older, because the kernel
// has been told of all changes since. An entry comes without attributes if it is a different node
// by now, or if the kernel must not cache it.
func (f *FS) ReadDirPlus(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return f.readEntries(in, func(e fuse.DirEntry) bool {
		view := f.host.View()
		entry := out.AddDirLookupEntry(e)
		if entry == nil {
			return false
		}
		n := view.Node(e.Ino)
		if n != nil && n.Parent == in.NodeId && n.HasName(e.Name) && !isEphemeral(view, n) {
			f.fillEntry(entry, n.Ino, n)
		}
		return true
	})
}

// addEntry adds an entry to a reply. It returns false if the reply is full.
type addEntry func(fuse.DirEntry) bool

func (f *FS) readEntries(in *fuse.ReadIn, add addEntry) fuse.Status {
	if in.Offset == 0 {
		if st := f.awaitIfLinearizable(&in.InHeader); st != fuse.OK {
			return st
		}
	}
	switch d := f.handles.get(in.Fh).(type) {
	case *dirHandle:
		if d.isFarSeek(in.Offset) {
			f.park(&in.InHeader)
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.isDropped && in.Offset > 0 {
			return status(memory.ErrLimit, treeCall)
		}
		d.list(f, in.Offset, add)
		return fuse.OK
	case *fixedListing:
		d.readDir(in.Offset, add)
		return fuse.OK
	}
	return fuse.EBADF
}

func (d *dirHandle) list(f *FS, offset uint64, add addEntry) {
	if offset > 0 && d.listingCopy != nil {
		d.listingCopy.readDir(offset, add)
		return
	}
	if offset == 0 || d.view == nil {
		d.resetListing(f)
		view := f.host.View()
		d.view, d.nextOffset, d.lastName = view, firstEntry, ""
		d.viewTimer = time.AfterFunc(maxViewTime, func() { d.dropView(f, view) })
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
		if !f.isListed(n.Ino) {
			d.nextOffset++
			d.lastName = name
			continue
		}
		ino, mode := n.Ino, fileType(n)
		if f.isLockName(name) {
			ino, mode = d.ino|nodeid.LockFileBit, syscall.S_IFREG
		}
		if !add(fuse.DirEntry{Name: name, Ino: ino, Mode: mode, Off: d.nextOffset + 1}) {
			return
		}
		d.nextOffset++
		d.lastName = name
	}
}

// resetListing drops what the handle keeps of a listing. The caller holds mu.
func (d *dirHandle) resetListing(f *FS) {
	if d.viewTimer != nil {
		d.viewTimer.Stop()
	}
	d.view, d.listingCopy, d.isDropped = nil, nil, false
	f.host.Memory().Set(&d.charge, 0)
}

func (d *dirHandle) close(f *FS) {
	d.mu.Lock()
	d.resetListing(f)
	lockID := d.lockID
	d.mu.Unlock()
	f.closeFile(f.handles.remove(lockID))
}

// isFarSeek reports whether the handle must pass many entries to get to an offset.
func (d *dirHandle) isFarSeek(offset uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return offset > maxCachedEntries && d.listingCopy == nil && (d.view == nil || offset != d.nextOffset)
}

// seek moves to the entry at an offset. If the program reads on in order, the handle is there
// already.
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

// ReleaseDir closes a directory.
func (f *FS) ReleaseDir(in *fuse.ReleaseIn) { f.closeFile(f.handles.remove(in.Fh)) }

// fixedListing is a listing whose entries do not change: an open directory of .lockfs, or the copy
// that a dirHandle has made. An entry without a name is left out.
type fixedListing struct{ entries []fuse.DirEntry }

func (l *fixedListing) readDir(offset uint64, add addEntry) {
	for i := offset; i < uint64(len(l.entries)); i++ {
		e := l.entries[i]
		e.Off = i + 1
		if e.Name != "" && !add(e) {
			return
		}
	}
}
