// A host commits a value here, or marks it invalid.

package lockd

import (
	"cmp"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// CheckSpace returns an error if a user cannot give a node a value of this size. So a write can be
// refused that would otherwise fail at its commit, where many programs do not check.
func (h *Host) CheckSpace(uid uint32, n *state.Node, size int) error {
	if h.cfg.Log.CheckSpace() != nil {
		return ErrNoSpace
	}
	v, more := h.View(), size-len(n.Value)
	return cmp.Or(v.CheckCapacity(n.UID, 0, more).Err(), v.CheckReserve(uid, n, state.Usage{Bytes: more}).Err())
}

// Commit stores or changes a value and returns its new generation. The lock is that of the
// committing descriptor, nil in the mount view posix. With a lock the commit fails with ErrLost
// once the lock is lost, also if that happens while the commit is under way. A commit that was
// applied before the loss stays.
func (h *Host) Commit(c *Call, l *Lock, commit *statepb.Commit) (generation uint64, err error) {
	if l != nil {
		if err := h.CheckLock(l); err != nil {
			return 0, err
		}
	}
	cmd := &statepb.Command{Op: &statepb.Command_Commit{Commit: commit}}
	res, err := h.executeUnderLock(c, l, cmd, waitLimits{timeout: h.cfg.OpTimeout})
	return res.Generation, err
}

// Update stores the values of several files, all or none. l is a lock of their directory in EX. The
// errors are those of Commit. After ErrNoQuorum the values may still be stored, but not under any
// later lock of these files.
func (h *Host) Update(c *Call, l *Lock, op *statepb.Update) error {
	if !h.View().HasUpdates() {
		return ErrFormatLevel
	}
	if err := h.CheckLock(l); err != nil {
		return err
	}
	cmd := &statepb.Command{Op: &statepb.Command_Update{Update: op}}
	_, err := h.executeUnderLock(c, l, cmd, waitLimits{timeout: h.cfg.OpTimeout, holdsLockUntilApplied: true})
	return err
}

// CommitInSession is Commit without a lock, for a commit that makes sense in one session only,
// because the caller holds byte ranges in it. It fails with ErrLost once that session is lost.
// Session 0 means any session.
func (h *Host) CommitInSession(c *Call, session uint64, commit *statepb.Commit) error {
	cmd := &statepb.Command{Op: &statepb.Command_Commit{Commit: commit}}
	_, err := h.proposer.execute(c, cmd, &pendingCommand{Session: session}, waitLimits{timeout: h.cfg.OpTimeout})
	return err
}

// Invalidate marks the value of a resource invalid, because a process that held l in PW or EX was
// killed. It does nothing if the lock is lost, since the end of the session invalidates the value.
func (h *Host) Invalidate(c *Call, l *Lock, ino uint64) error {
	cmd := &statepb.Command{Op: &statepb.Command_Invalidate{Invalidate: &statepb.Invalidate{Ino: ino}}}
	_, err := h.executeUnderLock(c, l, cmd, waitLimits{timeout: h.cfg.OpTimeout, staysQueued: true})
	if err == ErrLost {
		return nil
	}
	return err
}
