package fs

import (
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file copies the entries of a slow listing, which would otherwise keep a whole old state.

// listingCopies bounds the work of a mount for such copies. A program can begin thousands of
// listings of a large directory in one second, and has the memory for only a few of them.
type listingCopies struct {
	mu           sync.Mutex     // held while a copy is made
	refusedSizes map[uint64]int // by directory: the size of a copy for which there was no memory
	resetAt      time.Duration  // when refused is emptied, by the clock of the host
}

// dropView replaces the view of a listing by a copy of the entries. It does not hold the handle's
// mutex meanwhile, since a READDIR would wait for it with the reading role.
func (d *dirHandle) dropView(f *FS, view *state.View) {
	f.listingCopies.mu.Lock()
	defer f.listingCopies.mu.Unlock()
	d.mu.Lock()
	charge, hasEnded := memory.Charge{UID: d.charge.UID}, d.view != view
	d.mu.Unlock()
	if hasEnded {
		return
	}
	var copied *fixedListing
	if f.chargeListing(&charge, view, d.ino) == nil {
		copied = f.copyListing(view, d.ino)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.view == view {
		d.view, d.listingCopy, d.isDropped = nil, copied, copied == nil
		if copied != nil {
			d.charge = charge
			return
		}
	}
	f.host.Memory().Set(&charge, 0)
}

// chargeListing sets a charge to the size of a directory's listing. A directory that was too large
// a moment ago is not measured again. The caller holds the mutex of listingCopies.
func (f *FS) chargeListing(charge *memory.Charge, view *state.View, dir uint64) error {
	c, ledger := &f.listingCopies, f.host.Memory()
	if c.refusedSizes == nil || f.host.Now() > c.resetAt {
		c.refusedSizes, c.resetAt = make(map[uint64]int), f.host.Now()+maxViewTime
	}
	if err := ledger.Check(charge.UID, c.refusedSizes[dir]); err != nil {
		return err
	}
	bytes, began := 0, f.host.Now()
	for name := range view.Entries(dir, "") {
		bytes += entryBytes(name)
	}
	err := ledger.TrySet(charge, bytes)
	if err != nil {
		c.refusedSizes[dir] = bytes
		c.resetAt += f.host.Now() - began // so that it outlasts a slow measurement
	}
	return err
}

// copyListing returns the listing of a directory. An entry is at its offset, and one that was left
// out has no name.
func (f *FS) copyListing(view *state.View, dir uint64) *fixedListing {
	var list []fuse.DirEntry
	all := dirHandle{ino: dir, view: view, nextOffset: firstEntry}
	all.list(f, 1, func(e fuse.DirEntry) bool {
		list = append(list, make([]fuse.DirEntry, int(e.Off)-1-len(list))...)
		list = append(list, e)
		return true
	})
	return &fixedListing{list}
}
