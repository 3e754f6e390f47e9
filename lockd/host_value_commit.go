// This file commits values.

package lockd

import (
	"cmp"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// CheckSpace returns an error if a full disk or a quota would prevent the user from storing a value
// of the given size in node n. This lets a write fail early, rather than at the commit, whose
// result many programs ignore.
func (h *Host) CheckSpace(uid uint32, n *state.Node, size int) error {
	if h.cfg.Log.CheckSpace() != nil {
		return ErrNoSpace
	}
	v, more := h.View(), size-len(n.Value)
	return cmp.Or(v.CheckCapacity(n.UID, 0, more).Err(), v.CheckReserve(uid, n, state.Usage{Bytes: more}).Err())
}

// Commit applies a change to a file's value and returns the value's new generation.
//
// l is the lock under which the change is made, or nil in the posix mount view. Commit returns
// ErrLost if l is lost, even while the commit is in flight. A commit that was applied before the
// loss remains in effect.
func (h *Host) Commit(c *Call, l *Lock, commit *statepb.Commit) (generation uint64, err error) {
	if l != nil {
		if err := h.CheckLock(l); err != nil {
			return 0, err
		}
	}
	h.applyValueKind(l, commit)
	cmd := &statepb.Command{Op: &statepb.Command_Commit{Commit: commit}}
	res, err := h.executeUnderLock(c, l, cmd, waitLimits{timeout: h.cfg.OpTimeout})
	return res.Generation, err
}

// CommitWrites is like Commit, but for writes that a program was told had succeeded. Shells ignore
// the result, so it waits through an outage for as long as l lasts. If it has to give up earlier,
// it revokes l, unless the disk is full. On success, the given work is no longer unfinished.
func (h *Host) CommitWrites(c *Call, l *Lock, commit *statepb.Commit, finishes UnfinishedWork) error {
	if err := h.CheckLock(l); err != nil {
		return err
	}
	h.countCommit(l, 1) // until the end, so that a TTL does not mark what has just been committed
	defer h.countCommit(l, -1)

	h.applyValueKind(l, commit)
	cmd := &statepb.Command{Op: &statepb.Command_Commit{Commit: commit}}
	_, err := h.proposer.execute(c, cmd, &pendingCommand{Lock: l}, h.limitsOfWrites(l))
	switch err {
	case nil:
		h.SetInvalidatesOnLoss(l, finishes, false)
	case ErrNoQuorum:
		h.lockAndUpdateTime()
		defer h.unlock()
		h.revokeLock(l, "its value could not be committed")
	}
	return err
}

// ProveQuorum returns once a majority has answered, so that a commit under l can be expected to
// succeed. It normally adds nothing to the log. In an outage, it waits as long as CommitWrites would.
func (h *Host) ProveQuorum(c *Call, l *Lock) error {
	if !h.proposer.awaitReadIndex(c, min(readIndexTimeout, h.cfg.OpTimeout/2)) {
		limits := h.limitsOfWrites(l)
		limits.abortsIfCallerDies = true
		if _, err := h.proposer.execute(c, newBarrier(), &pendingCommand{Lock: l}, limits); err != nil {
			return err
		}
	}
	return h.CheckLock(l)
}

// limitsOfWrites makes a command wait through an outage for as long as l lasts.
func (h *Host) limitsOfWrites(l *Lock) waitLimits {
	// Renewals can succeed while commands do not, so the lease alone is no bound.
	deadline := time.Now().Add(h.cfg.OpTimeout + h.SessionTTL())
	nextWait := func() time.Duration { return min(h.cfg.OpTimeout, h.LeaseLeft(), time.Until(deadline)) }
	return waitLimits{timeout: max(nextWait(), time.Nanosecond), extend: func() time.Duration {
		if h.CheckLock(l) != nil || h.hasExpiredTTL(l) || h.cfg.Log.CheckSpace() != nil {
			return 0
		}
		return nextWait()
	}}
}

func (h *Host) hasExpiredTTL(l *Lock) bool {
	h.mu.Lock()
	defer h.unlock()
	return l.ttl() != nil && l.ttl().isExpired
}

// Update atomically stores the values of several files. l must be an EX lock on their directory.
//
// Update returns the same errors as Commit. If it returns ErrNoQuorum, the update may still take
// effect later. It cannot take effect once someone else has locked the files.
func (h *Host) Update(c *Call, l *Lock, op *statepb.Update) error {
	if err := h.CheckLock(l); err != nil {
		return err
	}
	cmd := &statepb.Command{Op: &statepb.Command_Update{Update: op}}
	_, err := h.executeUnderLock(c, l, cmd, waitLimits{timeout: h.cfg.OpTimeout, holdsLockUntilApplied: true})
	return err
}

// CommitInSession commits a value for a caller that holds byte ranges rather than a Lock. The
// session argument identifies the session under which those ranges were granted. If that session is
// lost, CommitInSession returns ErrLost. Pass 0 to skip this check.
func (h *Host) CommitInSession(c *Call, session uint64, commit *statepb.Commit) error {
	cmd := &statepb.Command{Op: &statepb.Command_Commit{Commit: commit}}
	_, err := h.proposer.execute(c, cmd, &pendingCommand{Session: session}, waitLimits{timeout: h.cfg.OpTimeout})
	return err
}
