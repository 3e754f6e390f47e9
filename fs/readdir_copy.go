package fs

import (
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file copies the entries of a listing that is being read slowly, so that it does not keep an
// entire old state in memory.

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
