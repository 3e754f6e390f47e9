// Removing and renaming. The state refuses both while other hosts hold locks below the name. It
// then recalls the locks, and the host tries again.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// maxRecallWait is how long a removal or rename waits for other hosts to release cached locks.
const maxRecallWait = time.Second

// Remove removes a name. It returns ErrBusy if a process of this host holds or awaits a lock of the
// node, or one of another host uses it. Locks that other hosts only cache are recalled, for at most
// a second. With Posix this host's locks of a file are ignored, and from format level 2 on also
// those of other hosts that outlive the name (Lock.OutlivesName), except where
// [state.View.KeepsName]. If a directory has entries, the error is state.NotEmpty, whatever is
// locked below it.
func (h *Host) Remove(c *Call, op *statepb.Remove) (Result, error) {
	var r removalTargets
	v := h.View()
	n := v.Lookup(op.Parent, string(op.Name))
	if n != nil && v.LocksProtectName(n) {
		op.Posix, op.Drop = false, false
	}
	if n != nil {
		r.add(n.Ino, !op.Posix || n.Dir)
	}
	res, err := h.proposeWithRecalls(c, r, &statepb.Command{Op: &statepb.Command_Remove{Remove: op}})
	if err == ErrBusy && op.Dir && n != nil {
		for range h.View().ReadDir(n.Ino, "") {
			return res, state.NotEmpty
		}
	}
	return res, err
}

// Rename moves a name, and replaces the target if there is one. The conditions of Remove apply to
// the source with everything below it and to the target. With Posix the locks of this host move
// along: then the error is ErrBusy if a mode in which another directory is locked excludes them, or
// if the source is a locked directory. A node with a fence does not move below a directory that is
// locked in PR, PW or EX.
func (h *Host) Rename(c *Call, op *statepb.Rename) (res Result, err error) {
	var r removalTargets
	v := h.View()
	from, to := v.Lookup(op.Parent, string(op.Name)), v.Lookup(op.NewParent, string(op.NewName))
	if from != nil && v.ForbidsPosixRename(from, to, op.NewParent) {
		op.Posix, op.Drop = false, false
	}
	if from != nil && from.Dir && from != to && h.hasLockAboveNL(from.Ino) {
		return Result{}, ErrBusy
	}
	if from != nil && op.Parent != op.NewParent && v.ContainsFence(from) {
		l, lockErr := h.tryInternalLock(c, op.NewParent, queue.CW)
		if lockErr != nil {
			return Result{}, lockErr
		}
		defer func() { h.runWhenOutcomeKnown(err, func() { h.Release(l) }) }()
		op.LocksNewParent = true
	}
	r.mayGainFence = v.IsFenced(op.NewParent)
	if from != nil {
		r.add(from.Ino, !op.Posix)
	}
	if to != nil && !op.Noreplace && to != from {
		r.add(to.Ino, !op.Posix || to.Dir && !v.HasChildren(to.Ino))
	}
	if from != nil && op.Posix && op.Parent != op.NewParent {
		unlock, err := h.lockForMove(c, from.Ino, op.NewParent)
		if err != nil {
			return Result{}, err
		}
		defer unlock()
	}
	return h.proposeWithRecalls(c, r, &statepb.Command{Op: &statepb.Command_Rename{Rename: op}})
}

// hasLockAboveNL reports whether a process of this host has a lock of a resource in a mode above NL.
func (h *Host) hasLockAboveNL(ino uint64) bool {
	h.lockAndUpdateTime()
	defer h.unlock()
	for t := range h.table.HeldLocks(ino) {
		// else it is the lock that lockForMove has taken
		if t.Mode > queue.NL && (t.Mode != queue.CW || t.User.(*Lock).Listener != nil) {
			return true
		}
	}
	return false
}

// lockForMove lets the locks of a node and of everything below it move along into another
// directory. Their intents must exist there before the move. So lockForMove locks that directory in
// CW, which also takes the intents above it, until unlock is called. It returns ErrBusy if that is
// not possible at once. If there is no lock or request below the node, it pins the node instead, so
// that there will be none.
func (h *Host) lockForMove(c *Call, ino, dir uint64) (unlock func(), err error) {
	if unpin, err := h.pin([]uint64{ino}); err == nil {
		return unpin, nil
	}
	l := new(Lock)
	if err := h.Lock(c, l, Request{Ino: dir, Mode: queue.CW, Flags: queue.NoQueue}); err != nil {
		return nil, err
	}
	return func() { h.Release(l) }, nil
}

// removalTargets are the resources that a command removes or moves.
type removalTargets struct {
	inos []uint64 // whose locks on other hosts are recalled
	pins []uint64 // those of them that must not be locked on this host

	// the nodes may move below a fence, so the pins stay for as long as the command may be applied
	mayGainFence bool
}

func (r *removalTargets) add(ino uint64, pin bool) {
	r.inos = append(r.inos, ino)
	if pin {
		r.pins = append(r.pins, ino)
	}
}

// proposeWithRecalls proposes a command while some resources are pinned, and repeats it while other
// hosts are recalled. If the session is lost it begins again in the next one, since the pins are
// lost with it.
func (h *Host) proposeWithRecalls(c *Call, r removalTargets, command *statepb.Command) (Result, error) {
	for {
		res, err := h.proposeInSession(c, r, command)
		if err != errSessionLost {
			return res, err
		}
	}
}

// proposeInSession is proposeWithRecalls for one session. If that is lost during a recall it
// returns errSessionLost.
func (h *Host) proposeInSession(c *Call, r removalTargets, command *statepb.Command) (_ Result, err error) {
	session := h.Session()
	unpin, err := h.pin(r.pins)
	if err != nil {
		return Result{}, err
	}
	defer func() {
		if r.mayGainFence {
			h.runWhenOutcomeKnown(err, unpin)
		} else {
			unpin()
		}
	}()
	deadline, pause := time.Now().Add(maxRecallWait), time.Millisecond
	// the only session for the command; 0 in the first attempt, which may go to the next session
	var only uint64
	for {
		answered := h.watchRecalls(r.inos)
		res, err := h.proposer.execute(c, command, &pendingCommand{Session: only}, waitLimits{timeout: h.cfg.OpTimeout})
		lost := err == ErrLost || err == state.Recalling && session != 0 && res.Session != session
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
		session, only = res.Session, res.Session
		retry := time.NewTimer(pause)
		select {
		case <-time.After(time.Until(deadline)):
			err = ErrBusy
		case <-h.stopped:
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

// recallWatch waits for the result of the recalls for a command.
type recallWatch struct {
	h    *Host
	inos []uint64
	done chan struct{} // closed when a host has answered
	err  error         // ErrBusy: it uses a lock; nil: it lowered it, or permits the removal
}

// watchRecalls begins to watch the recalls of some resources and of everything below them.
func (h *Host) watchRecalls(inos []uint64) *recallWatch {
	w := &recallWatch{h: h, inos: inos, done: make(chan struct{})}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recalls[w] = struct{}{}
	return w
}

// finish records the answer. The caller holds the host's mutex.
func (w *recallWatch) finish(err error) {
	w.err = err
	close(w.done)
	delete(w.h.recalls, w)
}

func (w *recallWatch) stop() {
	w.h.mu.Lock()
	defer w.h.mu.Unlock()
	delete(w.h.recalls, w)
}

// handleRecallResponse handles the change that a host lock was lowered or permits the removal, or that a
// command of this host was refused.
func (h *Host) handleRecallResponse(c *state.Change, v *state.View) {
	if len(h.recalls) == 0 {
		return
	}
	above := v.Ancestors(nil, c.Ino)
	for w := range h.recalls {
		switch {
		case !slices.ContainsFunc(w.inos, func(ino uint64) bool { return slices.Contains(above, ino) }):
		case c.Kind != state.HostRefused:
			w.finish(nil)
		case c.Session == h.session.id() && c.Wanted == queue.None:
			// else a try for the lock was refused
			w.finish(ErrBusy)
		}
	}
}

// pin prevents new locks of resources during a removal. It returns ErrBusy if one of them is held
// or awaited on this host.
func (h *Host) pin(inos []uint64) (unpin func(), err error) {
	h.mu.Lock()
	defer h.unlock()
	for i, ino := range inos {
		if !h.table.Pin(ino) {
			for _, done := range inos[:i] {
				h.table.Unpin(done)
			}
			return nil, ErrBusy
		}
	}
	return func() {
		h.mu.Lock()
		for _, ino := range inos {
			h.table.Unpin(ino)
		}
		h.unlock()
	}, nil
}
