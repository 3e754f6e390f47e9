// This file removes a directory that `lockfs hold DIR/` has created, once the hold has ended. If it
// stayed, the name would be useless as a lock file: flock(2) on a directory is local to each host.
//
// The state refuses to remove a directory that has entries or locks, but it does not compare values
// or attributes. The remover therefore checks those before each attempt, and relies on a lock to
// reveal a change that overtakes the attempt. A value is written under a lock anyway, and
// keepHoldDirectory takes one for attributes. That lock is either in use or still cached when the
// attempt is applied, so the attempt fails.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// holdRemovalTurn is how long each host has to remove the directory of an expired hold, before the
// next one tries.
const holdRemovalTurn = 500 * time.Millisecond

// holdRemovalPause is the time between two attempts to remove a directory during a failure.
const holdRemovalPause = 2 * time.Second

// removeHoldDirectory removes ino if it is a directory that only holds have used, and nobody holds
// or awaits its lock. If a failure is in the way, it keeps trying in the background. For example, a
// host that dies just after taking the hold has a cached lock until its session expires.
func (nc *nodeChanger) removeHoldDirectory(ino uint64) {
	v := nc.View()
	if !v.IsUnusedHoldDirectory(ino) {
		return
	}
	targets := removalTargets{checkAttempt: func(isRetry bool) error { return nc.checkHoldRemoval(ino, isRetry) }}
	targets.add(ino, true)
	n := v.Node(ino)
	op := &statepb.Remove{Parent: n.Parent, Name: []byte(n.Name), Dir: true, Ino: ino}
	_, err := nc.proposeInSession(nil, targets, &statepb.Command{Op: &statepb.Command_Remove{Remove: op}})
	if err == errRecallUnanswered || err == errSessionLost || err == ErrNoQuorum {
		nc.mu.Lock()
		defer nc.host.unlock()
		nc.runAfter(holdRemovalPause, func() { nc.removeHoldDirectory(ino) })
	}
}

// checkHoldRemoval decides whether to attempt the removal of ino now.
//
// An earlier attempt has recalled the locks of other hosts, so those may go at any moment, and leave a
// change that this host has yet to apply. A retry therefore waits until it has seen them go.
func (nc *nodeChanger) checkHoldRemoval(ino uint64, isRetry bool) error {
	v := nc.View()
	if !v.IsUnusedHoldDirectory(ino) {
		return ErrBusy
	}
	for l := range v.HostLocks(ino) {
		if isRetry && l.Session != nc.session.loadID() {
			return state.Recalling
		}
	}
	return nil
}

// handleExpiredLock schedules the removal of an expired hold's directory. The host that took the
// hold may be gone, and any other may be down or run an older version, so all hosts take turns.
func (nc *nodeChanger) handleExpiredLock(ino uint64, at applyContext) {
	nc.mu.AssertHeld()
	if !at.view.IsUnusedHoldDirectory(ino) {
		return
	}
	for _, c := range at.laterChanges {
		if c.Kind == state.HostGranted && c.Ino == ino {
			return // the directory stays for a waiter
		}
	}

	var delay time.Duration
	for s := range at.view.Sessions() {
		if s.ID == nc.session.id() {
			break
		}
		delay += holdRemovalTurn
	}
	nc.runAfter(delay, func() { nc.removeHoldDirectory(ino) })
}

// keepHoldDirectory makes sure that the end of a hold does not remove ino, which the caller is
// about to change or rely on. It fails if a removal was first.
func (nc *nodeChanger) keepHoldDirectory(c *Call, ino uint64) error {
	if !nc.View().IsUnusedHoldDirectory(ino) {
		return nil
	}
	c.ParkOnce()
	l := &Lock{rare: &rareFields{isInternal: true}}
	err := nc.host.Lock(nil, l, Request{Ino: ino, Mode: queue.NL, Wait: nc.cfg.OpTimeout})
	switch err {
	case nil:
		defer nc.host.Release(l)
	case ErrDraining, ErrNoLocks:
		// Attributes can be changed where no lock is to be had. Only a removal that is already under
		// way can then miss the change.
	case ErrTimeout:
		return ErrNoQuorum
	default:
		return err
	}

	op := &statepb.RemoveXattr{Ino: ino, Name: []byte(state.XattrHoldStamp)}
	command := &statepb.Command{Op: &statepb.Command_RemoveXattr{RemoveXattr: op}}
	_, err = nc.proposer.execute(c, command, &pendingCommand{}, waitLimits{timeout: nc.cfg.OpTimeout})
	if err == state.NoAttr { // another caller was first
		return nil
	}
	return err
}
