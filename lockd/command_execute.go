// Commands for which a caller waits.

package lockd

import (
	"bytes"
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
	timeout time.Duration   // then ErrNoQuorum; 0: without end
	cancel  <-chan struct{} // then ErrInterrupted
	// if the caller gives up, its lock excludes others until the fate of the command is known
	holdsLockUntilApplied bool
	// the wait ends with ErrInterrupted if the caller cannot exit because of it
	abortsIfCallerDies bool
	staysQueued        bool // the command stays in the queue when its caller gives up
}

// callerPollInterval is the time between two looks at a caller that waits.
const callerPollInterval = 100 * time.Millisecond

// execute proposes a command and waits for the answer. x says what else matters about the command,
// such as its lock.
func (p *proposer) execute(c *Call, cmd *statepb.Command, x *pendingCommand, limits waitLimits) (Result, error) {
	if p.needsSpace(cmd) && p.cfg.Log.CheckSpace() != nil {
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
	// a command that is kept must be queued whatever happens
	if c.user() != quota.Root && !limits.staysQueued {
		ticket := p.windows.enter(c.UID, proto.Size(cmd))
		defer p.windows.leave(ticket)
		if !awaitAdmission(c, ticket, timeout) {
			return Result{}, ErrNoQuorum
		}
		v := p.View()
		n, more := v.GrowthBy(cmd)
		if err := v.CheckReserve(c.UID, n, more).Err(); err != nil {
			return Result{}, err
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
	for err == nil {
		var look <-chan time.Time
		if limits.abortsIfCallerDies && c != nil && c.PID != 0 {
			look = time.After(callerPollInterval)
		}
		select {
		case <-done:
			return x.Result()
		case <-timeout:
			err = ErrNoQuorum
			if p.needsSpace(cmd) && p.cfg.Log.CheckSpace() != nil {
				err = ErrNoSpace
			}
		case <-limits.cancel:
			err = ErrInterrupted
		case <-look:
			if caller, _ := p.processes().ReadInfo(c.PID); caller.HasPendingKill {
				err = ErrInterrupted
			}
		}
	}
	p.mu.Lock()
	defer p.unlock()
	if !x.IsAwaited() {
		return x.Result()
	}
	x.Abandon()
	if x.Lock != nil {
		// the commit may still be applied, but not under the next holder
		p.table.RequireLoggedGrant(&x.Lock.entry)
	}
	if limits.holdsLockUntilApplied && x.Lock.entry.IsHeld() && p.phase != phaseClosed {
		p.host.holdUntilApplied(x.Lock, newBarrier())
	}
	if !limits.staysQueued {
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
	case p.phase == phaseNew || p.phase == phaseClosed:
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

// needsSpace reports whether a command makes the state larger, so that it is refused while there is
// no space.
func (p *proposer) needsSpace(cmd *statepb.Command) bool {
	switch op := cmd.Op.(type) {
	case *statepb.Command_Make, *statepb.Command_RangeLock, *statepb.Command_Update:
		return true
	case *statepb.Command_SetXattr:
		// A job that has filled the disk must be able to record its failure, in the space that it
		// reserved at its start.
		_, more := p.View().GrowthBy(cmd)
		return string(op.SetXattr.Name) != state.XattrJob || more.Bytes >= 0
	case *statepb.Command_Commit:
		_, truncates := op.Commit.Change.(*statepb.Commit_Truncate)
		return !truncates || op.Commit.GetTruncate() > 0
	}
	return false
}

// Execute proposes one operation and waits until it is applied here, at most for Config.OpTimeout:
// then it returns ErrNoQuorum. The command's Op must be set. Its Session and Seq are ignored, and a
// time of 0 means the present time. The caller may reuse the command as soon as Execute returns. If
// the state refuses the command, the error is its state.Code, and the result is set even then.
func (h *Host) Execute(c *Call, cmd *statepb.Command) (Result, error) {
	limits := waitLimits{timeout: h.cfg.OpTimeout}
	switch cmd.Op.(type) {
	case *statepb.Command_Make, *statepb.Command_SetXattr, *statepb.Command_Barrier: // the steps before a request for a lock
		limits.abortsIfCallerDies = true
	}
	x := &pendingCommand{}
	// A job's record, history and output are written under a lock. In a later session they would
	// overwrite those of the run that has taken over.
	if bytes.HasPrefix(cmd.GetSetXattr().GetName(), []byte(state.XattrJob)) {
		x.Session = h.Session()
		if x.Session == 0 {
			return Result{}, ErrLost
		}
	}
	return h.proposer.execute(c, cmd, x, limits)
}

// Barrier waits until this host has applied all entries that a majority had stored before the call.
// A read from View after it is linearizable. The barrier passes through the log, with the commands
// that were queued just before it; a read should use AwaitLatest.
func (h *Host) Barrier(c *Call) (Result, error) {
	return h.Execute(c, newBarrier())
}

func newBarrier() *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
}

// executeUnderLock executes a command that makes sense only while a lock is held. The lock may be
// nil.
func (h *Host) executeUnderLock(c *Call, l *Lock, cmd *statepb.Command, wait waitLimits) (Result, error) {
	if l != nil {
		h.countCommit(l, 1)
		defer h.countCommit(l, -1)
	}
	return h.proposer.execute(c, cmd, &pendingCommand{Lock: l}, wait)
}

// countCommit counts a command under a lock that begins (1) or ends (-1). After the last one, a
// lock whose time to live is over is lost.
func (h *Host) countCommit(l *Lock, by int) {
	h.mu.Lock()
	defer h.unlock()
	counts := h.proposer.commitCounts
	counts[l] += by
	if counts[l] == 0 {
		delete(counts, l)
		h.revokeExpired(l)
	}
}
