// Commands for which a caller waits, and the operations of a Host that are one such command.

package lockd

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Result is the answer to a command.
type Result = pending.Result

// waitLimits says how long a caller waits for the answer to its command.
type waitLimits struct {
	timeout   time.Duration   // then ErrNoQuorum; 0: without end
	cancel    <-chan struct{} // then ErrInterrupted
	holdsLock bool            // if the caller gives up, its lock excludes others until the fate of the command is known
	keep      bool            // the command stays in the queue when its caller gives up
}

// execute proposes a command and waits for the answer. x says what else matters about the command, such as its lock.
func (p *proposer) execute(c *Call, cmd *statepb.Command, x *pendingCommand, limits waitLimits) (Result, error) {
	if needsSpace(cmd) && p.cfg.Log.Room() != nil {
		return Result{}, ErrNoSpace
	}
	if cmd.TimeUnixNs == 0 {
		cmd.TimeUnixNs = p.wallTime().UnixNano()
	}
	p.addLimits(cmd)
	var timeout <-chan time.Time
	if limits.timeout > 0 {
		timer := time.NewTimer(limits.timeout)
		defer timer.Stop()
		timeout = timer.C
	}
	if c.user() != quota.Root && !limits.keep { // a command that is kept must be queued whatever happens
		ticket := p.windows.enter(c.UID, proto.Size(cmd))
		defer p.windows.leave(ticket)
		if !awaitAdmission(c, ticket, timeout) {
			return Result{}, ErrNoQuorum
		}
	}
	x.Body, x.Origin = pending.EncodeCommand(cmd), c.origin()
	size := int64(len(x.Body))
	defer p.pendingBytes.Add(-size)
	if p.pendingBytes.Add(size) > int64(p.cfg.Limits.Pending) {
		return Result{}, ErrNoQuorum
	}
	done, err := p.submit(x)
	if err != nil {
		return Result{}, err
	}
	c.ParkOnce()
	select {
	case <-done:
		return x.Answer()
	case <-timeout:
		err = ErrNoQuorum
		if needsSpace(cmd) && p.cfg.Log.Room() != nil {
			err = ErrNoSpace
		}
	case <-limits.cancel:
		err = ErrInterrupted
	}
	p.mu.Lock()
	defer p.unlock()
	if !x.IsAwaited() {
		return x.Answer()
	}
	x.Abandon()
	if x.Lock != nil {
		p.table.RequireLoggedGrant(&x.Lock.t) // the commit may still be applied, but not under the next holder
	}
	if limits.holdsLock && x.Lock.t.Held() && p.phase != closed {
		p.host.holdUntilApplied(x.Lock, newBarrier())
	}
	if !limits.keep {
		p.withdraw(x)
	}
	return Result{}, err
}

// awaitAdmission waits until a command may be proposed. It returns false after the timeout.
func awaitAdmission(c *Call, t *windowTicket, timeout <-chan time.Time) bool {
	select {
	case <-t.admitted:
		return true
	default:
	}
	c.ParkOnce()
	select {
	case <-t.admitted:
		return true
	case <-timeout:
		return false
	}
}

// submit queues a command for which its caller waits. The channel is closed with the answer.
func (p *proposer) submit(x *pendingCommand) (done <-chan struct{}, err error) {
	p.mu.Lock()
	defer p.unlock()
	switch {
	case p.phase == fresh || p.phase == closed:
		return nil, ErrClosed
	case x.Lock != nil && x.Lock.lost.Load():
		return nil, ErrLost
	}
	if x.Lock != nil {
		x.Session = p.session.id()
	}
	if x.Session != 0 && x.Session != p.session.id() {
		return nil, ErrLost
	}
	done = x.Await()
	p.queueCommand(x)
	return done, nil
}

// needsSpace reports whether a command makes the state larger, so that it is refused while there is no space.
func needsSpace(cmd *statepb.Command) bool {
	switch op := cmd.Op.(type) {
	case *statepb.Command_Make, *statepb.Command_SetXattr, *statepb.Command_RangeLock, *statepb.Command_Update:
		return true
	case *statepb.Command_Commit:
		_, truncates := op.Commit.Change.(*statepb.Commit_Truncate)
		return !truncates || op.Commit.GetTruncate() > 0
	}
	return false
}

// Execute proposes one operation and waits until it is applied here, at most for Config.OpTimeout: then it returns ErrNoQuorum. The
// command's Op must be set. Its Session and Seq are ignored, and a time of 0 means the present time. The caller may reuse the command as
// soon as Execute returns. If the state refuses the command, the error is its state.Code, and the result is set even then.
func (h *Host) Execute(c *Call, cmd *statepb.Command) (Result, error) {
	return h.proposer.execute(c, cmd, &pendingCommand{}, waitLimits{timeout: h.cfg.OpTimeout})
}

// CheckSpace returns an error if a node cannot get a value of this size now. So a write can be refused that would otherwise fail at its
// commit, where many programs do not check.
func (h *Host) CheckSpace(n *state.Node, size int) error {
	if h.cfg.Log.Room() != nil {
		return ErrNoSpace
	}
	return h.View().CheckRoom(n.UID, 0, size-len(n.Value)).Err()
}

// Barrier waits until this host has applied everything that was committed before the call. A read from View after it is linearizable. The
// barrier passes through the log.
func (h *Host) Barrier(c *Call) (Result, error) {
	return h.Execute(c, newBarrier())
}

func newBarrier() *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
}

// Commit stores or changes a value and returns its new generation. The lock is that of the committing descriptor, nil in the posix view.
// With a lock the commit fails with ErrLost once the lock is lost, also if that happens while the commit is under way. A commit that was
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

// Update stores the values of several files, all or none. l is a lock of their directory in EX. The errors are those of Commit. After
// ErrNoQuorum the values may still be stored, but not under any later lock of these files.
func (h *Host) Update(c *Call, l *Lock, op *statepb.Update) error {
	if !h.View().HasUpdates() {
		return ErrFormatLevel
	}
	if err := h.CheckLock(l); err != nil {
		return err
	}
	cmd := &statepb.Command{Op: &statepb.Command_Update{Update: op}}
	_, err := h.executeUnderLock(c, l, cmd, waitLimits{timeout: h.cfg.OpTimeout, holdsLock: true})
	return err
}

// executeUnderLock executes a command that makes sense only while a lock is held. The lock may be nil.
func (h *Host) executeUnderLock(c *Call, l *Lock, cmd *statepb.Command, wait waitLimits) (Result, error) {
	res, err := h.proposer.execute(c, cmd, &pendingCommand{Lock: l}, wait)
	if l != nil {
		h.mu.Lock()
		h.revokeExpired(l)
		h.unlock()
	}
	return res, err
}

// CommitInSession is Commit without a lock, for a commit that makes sense in one session only, because the caller holds byte ranges in it.
// It fails with ErrLost once that session is lost. Session 0 means any session.
func (h *Host) CommitInSession(c *Call, session uint64, commit *statepb.Commit) error {
	cmd := &statepb.Command{Op: &statepb.Command_Commit{Commit: commit}}
	_, err := h.proposer.execute(c, cmd, &pendingCommand{Session: session}, waitLimits{timeout: h.cfg.OpTimeout})
	return err
}

// Invalidate marks the value of a resource invalid, because a process that held l in PW or EX was killed. It does nothing if the lock is
// lost, since the end of the session invalidates the value.
func (h *Host) Invalidate(c *Call, l *Lock, ino uint64) error {
	cmd := &statepb.Command{Op: &statepb.Command_Invalidate{Invalidate: &statepb.Invalidate{Ino: ino}}}
	_, err := h.executeUnderLock(c, l, cmd, waitLimits{timeout: h.cfg.OpTimeout, keep: true})
	if err == ErrLost {
		return nil
	}
	return err
}
