// Changes of fences. A holder that is cut off would never learn that its lock has become fenced. So
// the host that changes a fence first takes the lock in EX by a try. That try fails if a lock is in
// use, and recalls the cached locks.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// ChangeFence executes a command that sets or removes state.XattrFence of a node. It returns
// ErrBusy while the node or one below it is locked, or a directory above it in PR, PW or EX.
func (h *Host) ChangeFence(c *Call, ino uint64, cmd *statepb.Command) error {
	if !h.View().LevelPermitsXattr(state.XattrFence) {
		return ErrFormatLevel
	}
	// a command that changes nothing needs no lock
	if _, err := h.Execute(c, cmd); err != state.Busy {
		return err
	}
	l, err := h.tryInternalLock(c, ino, queue.EX)
	if err != nil {
		return err
	}
	if set := cmd.GetSetXattr(); set != nil {
		set.HoldsLock = true
	} else {
		cmd.GetRemoveXattr().HoldsLock = true
	}
	_, err = h.proposer.execute(c, cmd, &pendingCommand{Lock: l}, waitLimits{timeout: h.cfg.OpTimeout})
	h.runWhenOutcomeKnown(err, func() { h.Release(l) })
	return err
}

// tryInternalLock takes a lock for the daemon itself, without a wait. It has no owner and no fence.
func (h *Host) tryInternalLock(c *Call, ino uint64, mode queue.Mode) (*Lock, error) {
	c.ParkOnce()
	l := &Lock{rare: &rareFields{isInternal: true}}
	return l, h.Lock(nil, l, Request{Ino: ino, Mode: mode, Flags: queue.NoQueue})
}

// runWhenOutcomeKnown calls f once a command that has ended with err cannot be applied any more.
func (h *Host) runWhenOutcomeKnown(err error, f func()) {
	session := h.Session()
	if err != ErrNoQuorum || session == 0 {
		f()
		return
	}
	h.mu.Lock()
	defer h.unlock()
	if h.phase == phaseClosed {
		return
	}
	h.goroutines.Go(func() {
		defer f()
		// An error means that the session has ended, and its commands with it.
		_, _ = h.proposer.execute(nil, newBarrier(), &pendingCommand{Session: session}, waitLimits{cancel: h.stopped, staysQueued: true})
	})
}
