// This file removes and renames nodes, and changes their fences. While other hosts have locks on or
// below a node, the state refuses to remove or rename it and recalls those locks, and this host
// retries.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// maxRecallWait is how long a removal or rename waits for other hosts to release cached locks.
const maxRecallWait = time.Second

// nodeChangerHost is what nodeChanger needs from the Host.
type nodeChangerHost interface {
	lockAndUpdateTime()
	unlock()
	Lock(c *Call, l *Lock, r Request) error
	Release(l *Lock)
	Execute(c *Call, cmd *statepb.Command) (Result, error)
}

// commandExecutor is the part of proposer that nodeChanger uses.
type commandExecutor interface {
	execute(c *Call, cmd *statepb.Command, x *pendingCommand, limits waitLimits) (Result, error)
}

// nodeChanger makes the changes to a node that must exclude its locks on all hosts: removing it,
// renaming it, and changing its fence.
type nodeChanger struct {
	*core
	host     nodeChangerHost
	table    *table.Table
	session  *session
	proposer commandExecutor

	recalls map[*recallWatch]struct{} // guarded by core.mu
}

func (nc *nodeChanger) remove(c *Call, op *statepb.Remove) (Result, error) {
	var r removalTargets
	v := nc.View()
	n := v.Lookup(op.Parent, string(op.Name))
	if n != nil && v.LocksProtectName(n) {
		op.Posix, op.Drop = false, false
	}
	if n != nil {
		r.add(n.Ino, !op.Posix || n.Dir)
	}
	res, err := nc.proposeWithRecalls(c, r, &statepb.Command{Op: &statepb.Command_Remove{Remove: op}})
	if err == ErrBusy && op.Dir && n != nil {
		for range nc.View().ReadDir(n.Ino, "") {
			return res, state.NotEmpty
		}
	}
	return res, err
}

func (nc *nodeChanger) rename(c *Call, op *statepb.Rename, sourceLock *Lock) (res Result, err error) {
	var r removalTargets
	if op.Parent == op.NewParent {
		r.sourceLock = sourceLock
	}
	v := nc.View()
	from := v.Lookup(op.Parent, string(op.Name))
	to := v.Lookup(op.NewParent, string(op.NewName))
	if from != nil && v.ForbidsPosixRename(from, to, op.NewParent) {
		op.Posix = false
		op.Drop = false
	}
	movesDir := from != nil && from.Dir && from != to
	if movesDir && nc.hasLockAboveNL(from.Ino) {
		return Result{}, ErrBusy
	}

	// The move would fence the locks on the new parent without registering their holders with the
	// guard, so exclude those holders until the rename can no longer be applied.
	if from != nil && op.Parent != op.NewParent && v.ContainsFence(from) {
		l, lockErr := nc.tryInternalLock(c, op.NewParent, queue.CW)
		if lockErr != nil {
			return Result{}, lockErr
		}
		defer func() { nc.runWhenOutcomeKnown(err, func() { nc.host.Release(l) }) }()
		op.LocksNewParent = true
	}

	r.mayGainFence = v.IsFenced(op.NewParent)
	if from != nil {
		r.add(from.Ino, !op.Posix)
	}
	if to != nil && !op.Noreplace && to != from {
		needsPin := !op.Posix || (to.Dir && !v.HasChildren(to.Ino))
		r.add(to.Ino, needsPin)
	}
	if from != nil && op.Posix && op.Parent != op.NewParent {
		unlock, err := nc.lockForMove(c, from.Ino, op.NewParent)
		if err != nil {
			return Result{}, err
		}
		defer unlock()
	}
	return nc.proposeWithRecalls(c, r, &statepb.Command{Op: &statepb.Command_Rename{Rename: op}})
}

// hasLockAboveNL reports whether a local process holds a lock on ino in a mode stronger than NL.
func (nc *nodeChanger) hasLockAboveNL(ino uint64) bool {
	nc.host.lockAndUpdateTime()
	defer nc.host.unlock()
	for t := range nc.table.HeldLocks(ino) {
		// Ignore a CW lock without a listener, which lockForMove took.
		if t.Mode > queue.NL && (t.Mode != queue.CW || t.User.(*Lock).Listener != nil) {
			return true
		}
	}
	return false
}

// lockForMove ensures that the locks on and below ino can move with it into dir. The caller must
// call unlock after the move.
//
// The moved locks will need intents on dir and its ancestors. A CW lock on dir excludes everything
// that could conflict with those intents, so lockForMove try-locks dir and returns ErrBusy if that
// fails. If there are no locks or requests to move, it just blocks new locks on ino.
func (nc *nodeChanger) lockForMove(c *Call, ino, dir uint64) (unlock func(), err error) {
	if unpin, err := nc.pin([]uint64{ino}, nil); err == nil {
		return unpin, nil
	}
	l := new(Lock)
	if err := nc.host.Lock(c, l, Request{Ino: dir, Mode: queue.CW, Flags: queue.NoQueue, Purpose: forDaemon}); err != nil {
		return nil, err
	}
	return func() { nc.host.Release(l) }, nil
}

// removalTargets lists the resources that a command removes or moves.
type removalTargets struct {
	inos []uint64 // resources whose locks on other hosts are recalled
	pins []uint64 // the subset that must not be locked on this host

	sourceLock *Lock // if not nil, the one lock that a pinned file may have; see Host.RenameHeld

	// mayGainFence is set for a rename into a fenced directory. New locks on the nodes in the pins
	// field must then be blocked until the rename's outcome is known, even if the caller has given
	// up.
	mayGainFence bool
}

func (r *removalTargets) add(ino uint64, pin bool) {
	r.inos = append(r.inos, ino)
	if pin {
		r.pins = append(r.pins, ino)
	}
}

// proposeWithRecalls executes a removal or rename, retrying while other hosts' locks are being
// recalled. It keeps local processes from locking the affected nodes meanwhile. That protection
// lasts only as long as the session, so if the session is lost, the operation starts over.
func (nc *nodeChanger) proposeWithRecalls(c *Call, r removalTargets, command *statepb.Command) (Result, error) {
	for {
		res, err := nc.proposeInSession(c, r, command)
		if err != errSessionLost {
			return res, err
		}
	}
}

// proposeInSession proposes a removal or rename, and meanwhile keeps local processes from locking
// the affected nodes. If other hosts have locks on those nodes, it retries for up to maxRecallWait
// while the locks are recalled, and then returns ErrBusy. It returns errSessionLost if the session
// is lost during that time.
func (nc *nodeChanger) proposeInSession(c *Call, r removalTargets, command *statepb.Command) (_ Result, err error) {
	session := nc.session.loadID()
	unpin, err := nc.pin(r.pins, r.sourceLock)
	if err != nil {
		return Result{}, err
	}
	defer func() {
		if r.mayGainFence {
			nc.runWhenOutcomeKnown(err, unpin)
		} else {
			unpin()
		}
	}()

	deadline := time.Now().Add(maxRecallWait)
	pause := time.Millisecond
	// The session in which the command must be applied, or 0 for any session. The first attempt
	// accepts any session, but retries must use the same one, because new local locks are blocked
	// only while it lasts.
	var only uint64
	for {
		// Start watching before proposing, so that a fast response is not missed.
		answered := nc.watchRecalls(r.inos)
		res, err := nc.proposer.execute(c, command, &pendingCommand{Session: only}, waitLimits{timeout: nc.cfg.OpTimeout})
		hasSessionChanged := session != 0 && res.Session != session
		lost := err == ErrLost || (err == state.Recalling && hasSessionChanged)
		if lost || err != state.Recalling {
			answered.stop()
			switch {
			case lost:
				err = errSessionLost
			case err == state.Busy:
				err = ErrBusy
			}
			return res, err
		}

		session = res.Session
		only = res.Session
		retry := time.NewTimer(pause)
		select {
		case <-time.After(time.Until(deadline)):
			err = ErrBusy
		case <-nc.stopped:
			err = ErrClosed
		case <-answered.done:
			err = answered.err
		case <-retry.C:
			err = nil
		}
		retry.Stop()
		answered.stop()
		if err != nil {
			return res, err
		}
		pause = min(2*pause, 100*time.Millisecond)
	}
}

// recallWatch waits for another host's response to the recalls that a remove or rename triggered.
type recallWatch struct {
	changer *nodeChanger
	inos    []uint64
	done    chan struct{} // closed when a host has responded
	err     error         // ErrBusy if a lock is in use; nil if the command is worth retrying
}

// watchRecalls starts watching for responses to recalls of the given resources and their
// descendants.
func (nc *nodeChanger) watchRecalls(inos []uint64) *recallWatch {
	w := &recallWatch{changer: nc, inos: inos, done: make(chan struct{})}
	nc.mu.Lock()
	defer nc.mu.Unlock()
	nc.recalls[w] = struct{}{}
	return w
}

// finish records the outcome of the recall, and wakes the removal or rename that is waiting for it.
// The caller must hold the host's mutex.
func (w *recallWatch) finish(err error) {
	w.err = err
	close(w.done)
	delete(w.changer.recalls, w)
}

func (w *recallWatch) stop() {
	w.changer.mu.Lock()
	defer w.changer.mu.Unlock()
	delete(w.changer.recalls, w)
}

// handleRecallResponse wakes the removals and renames that are waiting for another host to respond
// to a recall. The change c is that response: the host has lowered its lock, agreed to a removal,
// or replied that its lock is in use.
func (nc *nodeChanger) handleRecallResponse(c *state.Change, v *state.View) {
	if len(nc.recalls) == 0 {
		return
	}
	above := v.Ancestors(nil, c.Ino)
	for w := range nc.recalls {
		switch {
		case !slices.ContainsFunc(w.inos, func(ino uint64) bool { return slices.Contains(above, ino) }):
		case c.Kind != state.HostRefused:
			w.finish(nil)
		case c.Session == nc.session.id() && c.Wanted == queue.None:
			// A refusal with a wanted mode would be for a try-lock, not for our command.
			w.finish(ErrBusy)
		}
	}
}

// pin prevents new local locks on the given resources until unpin is called. It returns ErrBusy if
// any of them is held or awaited on this host, except by the allowed lock, which may be nil.
func (nc *nodeChanger) pin(inos []uint64, allowed *Lock) (unpin func(), err error) {
	nc.mu.Lock()
	defer nc.host.unlock()
	for i, ino := range inos {
		isPinned := allowed != nil && allowed.Ino() == ino && nc.table.PinHeld(&allowed.entry)
		if !isPinned && !nc.table.Pin(ino) {
			for _, done := range inos[:i] {
				nc.table.Unpin(done)
			}
			return nil, ErrBusy
		}
	}
	return func() {
		nc.mu.Lock()
		for _, ino := range inos {
			nc.table.Unpin(ino)
		}
		nc.host.unlock()
	}, nil
}

// changeFence executes a command that changes a fence. A holder on a partitioned host would never
// learn that its lock has become fenced, so the host making the change first takes an EX try-lock.
// The try-lock fails if any lock is in use, and recalls those that are only cached.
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
