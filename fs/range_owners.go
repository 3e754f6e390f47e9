package fs

import "github.com/lockfs/lockfs/fs/internal/byterange"

// rangeOwners records which FUSE lock owners have byte-range locks, in which session, and through
// which handles. It outlasts the locks, so that their owners learn of a loss.
type rangeOwners struct {
	*core

	byterange.Owners
}

// exportHandle adds a handle's lock owners to a handover. The caller must hold mu.
func (ro *rangeOwners) exportHandle(h *handle, x *HandleHandover) { x.RangeOwners = h.work.rangeOwners }

func (ro *rangeOwners) importHandle(h *handle, x *HandleHandover) {
	h.ensureWork().rangeOwners = x.RangeOwners
}

func (ro *rangeOwners) exportTo(h *Handover) {
	for k, g := range ro.Grants() {
		h.RangeOwners = append(h.RangeOwners, RangeOwnerHandover{k.Ino, k.ID, g.Session, g.PID, g.Handle})
	}
}

func (ro *rangeOwners) importFrom(h *Handover) {
	for _, o := range h.RangeOwners {
		grant := byterange.Grant{Session: o.Session, PID: o.PID, Handle: o.Handle}
		ro.NoteGrant(byterange.Owner{Ino: o.Ino, ID: o.Owner}, grant)
	}
}
