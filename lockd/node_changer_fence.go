// This file changes fences. A holder on a partitioned host would never learn that its lock has
// become fenced, so the host making the change first takes an EX try-lock. The try-lock fails if
// any lock is in use, and recalls those that are only cached.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func (nc *nodeChanger) changeFence(c *Call, ino uint64, cmd *statepb.Command) error {
	// Try without the lock first: the state accepts the command if it changes nothing.
	if _, err := nc.host.Execute(c, cmd); err != state.Busy {
		return err
	}

	l, err := nc.tryInternalLock(c, ino, queue.EX)
	if err != nil {
		return err
	}
	if set := cmd.GetSetXattr(); set != nil {
		set.HoldsLock = true
	} else {
		cmd.GetRemoveXattr().HoldsLock = true
	}
	_, err = nc.proposer.execute(c, cmd, &pendingCommand{Lock: l}, waitLimits{timeout: nc.cfg.OpTimeout})
	// After a timeout the command may still be applied, so the lock must be kept until then.
	nc.runWhenOutcomeKnown(err, func() { nc.host.Release(l) })
	return err
}

// tryInternalLock attempts a try-lock on the daemon's own behalf. The lock belongs to no process
// and is never fenced.
func (nc *nodeChanger) tryInternalLock(c *Call, ino uint64, mode queue.Mode) (*Lock, error) {
	c.ParkOnce()
	l := &Lock{rare: &rareFields{isInternal: true}}
	return l, nc.host.Lock(nil, l, Request{Ino: ino, Mode: mode, Flags: queue.NoQueue, Purpose: forDaemon})
}

// runWhenOutcomeKnown calls f once a command has either been applied or failed for good. err is the
// error that the command returned. Normally f is called immediately. After ErrNoQuorum, however,
// the command may still be applied later. In that case, a goroutine proposes a no-op behind the
// command, and calls f when the no-op has been applied.
func (nc *nodeChanger) runWhenOutcomeKnown(err error, f func()) {
	session := nc.session.loadID()
	if err != ErrNoQuorum || session == 0 {
		f()
		return
	}
	nc.mu.Lock()
	defer nc.host.unlock()
	if nc.phase == phaseClosed {
		return
	}
	nc.goroutines.Go(func() {
		defer f()
		// An error means that the session has ended, and its commands with it.
		_, _ = nc.proposer.execute(nil, newBarrier(), &pendingCommand{Session: session}, waitLimits{cancel: nc.stopped, staysQueued: true})
	})
}
