// This file executes commands whose caller waits for the result.

package lockd

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Result is the outcome of an applied command.
type Result = pending.Result

// waitLimits controls how long a caller waits for a command's result, and what happens if it gives
// up.
type waitLimits struct {
	timeout time.Duration   // fail with ErrNoQuorum after this long; 0 means no timeout
	cancel  <-chan struct{} // fail with ErrInterrupted when this channel is closed
	// extend, if not nil, is called at each timeout. A positive result is the next timeout.
	extend func() time.Duration
	// holdsLockUntilApplied keeps the caller's lock in force for as long as the command might still
	// be applied, even if the caller has stopped waiting for the result.
	holdsLockUntilApplied bool
	// abortsIfCallerDies makes execute return ErrInterrupted if the calling process is killed. A
	// killed process cannot exit until its FUSE request gets a reply, so it would otherwise linger
	// until the command completes.
	abortsIfCallerDies bool
	staysQueued        bool // do not withdraw the command if the caller gives up
}

// nextTimeout is called after a timeout. It returns nil if the wait is over.
func (w waitLimits) nextTimeout() <-chan time.Time {
	if w.extend == nil {
		return nil
	}
	if more := w.extend(); more > 0 {
		return time.After(more)
	}
	return nil
}

// callerPollInterval is how often execute checks whether a waiting caller has been killed.
const callerPollInterval = 100 * time.Millisecond

// execute proposes cmd and waits for its result. The pendingCommand x tracks its progress. If the
// caller sets x.Lock or x.Session, the command fails with ErrLost when that lock or session is
// lost.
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

	// Apply the per-user limits, unless the command must be queued no matter what.
	if c.user() != quota.Root && !limits.staysQueued {
		ticket := p.windows.enter(c.UID, proto.Size(cmd))
		defer p.windows.leave(ticket)
		for !awaitAdmission(c, ticket, timeout) {
			if timeout = limits.nextTimeout(); timeout == nil {
				return Result{}, ErrNoQuorum
			}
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
			if timeout = limits.nextTimeout(); timeout != nil {
				continue
			}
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
	defer p.host.unlock()
	// The result may have arrived while we were acquiring the mutex.
	if !x.IsAwaited() {
		return x.Result()
	}
	x.Abandon()
	if x.Lock != nil {
		// The command may still be applied. Send the next grant through the log, behind it, so that
		// the value cannot change under the next holder.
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

// awaitAdmission blocks until the per-user limit on bytes in flight allows t's command to be
// proposed (see userWindows). It returns false on timeout.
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

// submit queues a command and returns a channel that is closed when its result is available.
func (p *proposer) submit(x *pendingCommand) (done <-chan struct{}, err error) {
	p.mu.Lock()
	defer p.host.unlock()
	switch {
	case !p.phase.isActive():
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
	if p.session.isClosing() && p.session.id() == 0 { // the command would wait for a session in vain
		return nil, ErrClosed
	}
	done = x.Await()
	p.queueCommand(x)
	return done, nil
}

// needsSpace reports whether a command can grow the state. Such commands are refused while the disk
// is full.
func (p *proposer) needsSpace(cmd *statepb.Command) bool {
	switch op := cmd.Op.(type) {
	case *statepb.Command_Make, *statepb.Command_RangeLock, *statepb.Command_Update:
		return true
	case *statepb.Command_Register: // a member must be able to say that it fails
		return op.Register.Ino == 0 || state.Health(op.Register.Health) == state.Healthy
	case *statepb.Command_SetXattr:
		// A job that has filled the disk must still be able to record its failure, using the space
		// that it reserved when it started.
		_, more := p.View().GrowthBy(cmd)
		return string(op.SetXattr.Name) != state.XattrJob || more.Bytes >= 0
	case *statepb.Command_Commit:
		_, truncates := op.Commit.Change.(*statepb.Commit_Truncate)
		return !truncates || op.Commit.GetTruncate() > 0
	}
	return false
}

func newBarrier() *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
}

func (p *proposer) countCommit(l *Lock, by int) {
	p.commitCounts[l] += by
	if p.commitCounts[l] == 0 {
		delete(p.commitCounts, l)
	}
}

// hasCommits reports whether any command is in flight under l.
func (p *proposer) hasCommits(l *Lock) bool { return p.commitCounts[l] != 0 }
