package sim

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// lockOpenFile locks a file that the process locked earlier and still has open. If the file has
// been unlinked in the meantime, the host must first ask the state to retain the file for its
// session.
func (p *proc) lockOpenFile() {
	h, s := p.h, p.h.s
	ino := p.openFiles[0]
	n := h.view.Node(ino)
	switch {
	case h.session == 0:
		return
	case (n != nil && !n.IsUnlinked()) || h.view.IsRetainedBy(ino, h.session):
		p.openFiles = p.openFiles[1:]
		p.requestLockOf(n)
		return
	case n == nil && h.ended[ino] == nil:
		// In the second case, the host missed the file's deletion and has no copy of it.
		p.openFiles = p.openFiles[1:]
		return
	}
	op := &statepb.Keep{Ino: ino}
	if n == nil {
		op.Ended = h.ended[ino]
	}
	p.propose(&statepb.Command{Op: &statepb.Command_Keep{Keep: op}}, func(c state.Change, known bool) {
		switch {
		case !known || h.session == 0:
		case c.Code == state.OK:
			s.KeptUnlinked++
			if op.Ended != nil {
				s.MadeAgain++
			}
			h.unlinked = append(h.unlinked, ino)
		case c.Code == state.OverQuota && s.limitsUsers():
		case c.Code != state.NoSpace && c.Code != state.Stale && c.Code != state.NotFound:
			// Those codes are expected: the file may have been deleted again since the command was
			// sent.
			s.failf("%s: retaining an unlinked file (%v) failed: %v", h.name, op, c.Code)
		}
	})
}

// noteRemoval handles the removal of a file's name. If this host's session retains the file,
// noteRemoval records the file in h.unlinked. If the file is gone from the state, noteRemoval saves
// its last version, so that lockOpenFile can re-create it.
func (h *host) noteRemoval(c *state.Change) {
	if c.Unlinked && c.Session != h.session {
		h.checkOutlivesName(c.Ino)
	}
	if h.view.IsRetainedBy(c.Ino, h.session) {
		h.unlinked = append(h.unlinked, c.Ino)
		if len(h.view.RetainingSessions(c.Ino)) > 1 {
			h.s.SharedUnlinked++
		}
	}
	if n, index := h.view.DeletedNode(c.Ino); n != nil && !n.Dir {
		h.ended[c.Ino] = state.CopyDeletedFile(n, index)
	}
}

// checkOutlivesName is called after another host has unlinked a file. It checks that no local
// process holds a lock that should have prevented the unlink.
func (h *host) checkOutlivesName(ino uint64) {
	for l := range h.table.LocksOf(ino) {
		if l.Mode != queue.None && !l.OutlivesName {
			h.s.failf("%s: inode %d was removed while %v had its name locked", h.name, ino, l.User)
		}
	}
}

// forgetUnlinkedFiles stops retaining the unlinked files that no local process has open.
func (h *host) forgetUnlinkedFiles() {
	kept := h.unlinked[:0]
	for _, ino := range h.unlinked {
		switch {
		case h.session == 0 || !h.view.IsRetainedBy(ino, h.session):
		case h.isOpen(ino):
			kept = append(kept, ino)
		default:
			h.propose(&statepb.Command{Op: &statepb.Command_Forget{Forget: &statepb.Forget{Ino: ino}}}, nil)
			h.sendFrom(h.seq)
		}
	}
	h.unlinked = kept
}

// isOpen reports whether a process of the host has a file open.
func (h *host) isOpen(ino uint64) bool {
	for range h.table.LocksOf(ino) {
		return true
	}
	return slices.ContainsFunc(h.procs, func(p *proc) bool { return slices.Contains(p.openFiles, ino) })
}
