package fs

import (
	"slices"

	"github.com/lockfs/lockfs/fs/internal/byterange"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// rangeOwners records which FUSE lock owners have byte-range locks, in which session, and through
// which handles. It outlasts the locks, so that their owners learn of a loss.
type rangeOwners struct {
	*core

	byterange.Owners
}

// exportHandle adds a handle's lock owners to a handover. The caller must hold h.mu.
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

// checkRanges checks that byte-range locks are still held. It covers those that were taken through
// the handle, and those that the given lock owner (0 if unknown) has on the same file. It returns
// lockd.ErrLost if any are lost. Otherwise it returns the session that holds them, or 0 if there
// are no such locks.
func (ro *rangeOwners) checkRanges(h *handle, owner uint64) (session uint64, err error) {
	if !ro.HasAny() {
		return 0, nil
	}
	for _, owner := range ro.ownersWith(h, owner) {
		s := ro.Session(byterange.Owner{Ino: h.ino, ID: owner})
		if s == 0 {
			continue
		}
		if err := ro.host.CheckSession(s); err != nil {
			return s, err
		}
		session = s
	}
	return session, nil
}

// ownersWith returns the given lock owners, followed by those that have taken byte-range locks
// through the handle.
func (ro *rangeOwners) ownersWith(h *handle, owners ...uint64) []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		owners = append(owners, h.work.rangeOwners...)
	}
	return owners
}

// dropOwner handles a FLUSH by releasing the byte-range locks of the closing process, as POSIX
// requires on every close. It waits until the release is committed, because programs on any host
// may request the lock as soon as they learn of the close. It does not wait if the process is being
// killed, because without a quorum the process would appear to hang. Open file description (OFD)
// locks are unaffected, because their owner never appears in a FLUSH.
func (ro *rangeOwners) dropOwner(c *lockd.Call, h *handle, owner uint64) {
	ro.removeFromHandle(h, owner)
	if ro.Remove(byterange.Owner{Ino: h.ino, ID: owner}) && ro.host.DropRanges(h.ino, owner) && !process.IsDyingOfSignal(c.PID) {
		_, _ = ro.host.Barrier(c) // without a quorum, the locks are released later
	}
}

// dropAll releases the byte-range locks that remain when a handle is closed. These are the OFD
// locks, which belong to the handle rather than to a process.
func (ro *rangeOwners) dropAll(h *handle) {
	var owners []uint64
	h.mu.Lock()
	if h.work != nil {
		owners, h.work.rangeOwners = h.work.rangeOwners, nil
	}
	h.mu.Unlock()

	for _, owner := range owners {
		ro.Remove(byterange.Owner{Ino: h.ino, ID: owner})
		ro.host.DropRanges(h.ino, owner)
	}
}

// hasRanges reports whether a lock owner has been granted a byte range of the handle's file.
func (ro *rangeOwners) hasRanges(h *handle, owner uint64) bool {
	return ro.Session(byterange.Owner{Ino: h.ino, ID: owner}) != 0
}

// addToHandle records that a lock owner has requested a byte-range lock through the handle.
func (ro *rangeOwners) addToHandle(h *handle, owner uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if w := h.ensureWork(); !slices.Contains(w.rangeOwners, owner) {
		w.rangeOwners = append(w.rangeOwners, owner)
	}
}

// removeFromHandle removes a lock owner from the handle's list. It is called when the owner's
// process closes the descriptor, because a close releases all of the process's byte-range locks on
// the file.
func (ro *rangeOwners) removeFromHandle(h *handle, owner uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		h.work.rangeOwners = slices.DeleteFunc(h.work.rangeOwners, func(other uint64) bool { return other == owner })
	}
}

// hasLostRanges reports whether any byte-range locks that a process or its parent held on a file
// have been lost.
func (ro *rangeOwners) hasLostRanges(p byterange.Process) bool {
	return ro.HasLost(ro.host.CheckSession) &&
		ro.HasLost(ro.host.CheckSession, p, byterange.Process{Ino: p.Ino, PID: process.Parent(p.PID)})
}
