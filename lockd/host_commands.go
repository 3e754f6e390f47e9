// This file executes commands and linearizable reads, through the proposer.

package lockd

import (
	"bytes"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Execute proposes a command and waits until this host has applied it. It returns ErrNoQuorum after
// Config.OpTimeout. If the state rejects the command, the error is a state.Code and the result is
// still valid.
//
// cmd.Op must be set. cmd.Session and cmd.Seq are ignored, and a zero timestamp means the current
// time. The caller may reuse cmd as soon as Execute returns.
func (h *Host) Execute(c *Call, cmd *statepb.Command) (Result, error) {
	limits := waitLimits{timeout: h.cfg.OpTimeout}
	switch cmd.Op.(type) {
	case *statepb.Command_Make, *statepb.Command_SetXattr, *statepb.Command_Barrier, *statepb.Command_Register:
		// These commands can precede a lock request, or stand for one.
		limits.abortsIfCallerDies = true
	}

	x := &pendingCommand{}
	// A job's record, history and output are written under the job's lock, so tie them to this
	// session. If they were retried in a later one, they could overwrite those of a newer run of
	// the job.
	if bytes.HasPrefix(cmd.GetSetXattr().GetName(), []byte(state.XattrJob)) {
		x.Session = h.Session()
		if x.Session == 0 {
			return Result{}, ErrLost
		}
	}
	return h.proposer.execute(c, cmd, x, limits)
}

// Submit proposes a command without waiting for it. If the session ends first, the command is sent
// again in the next one. It is dropped if the host is closing.
func (h *Host) Submit(cmd *statepb.Command) {
	cmd.TimeUnixNs = h.wallTime().UnixNano()
	_, _ = h.proposer.submit(&pendingCommand{Body: pending.EncodeCommand(cmd)})
}

// Barrier blocks until this host has applied every entry that was committed before the call, so a
// subsequent read from View is linearizable. It goes through the log, behind the commands already
// queued. For a plain read, prefer AwaitLinearizable, which usually avoids the log entry.
func (h *Host) Barrier(c *Call) (Result, error) {
	return h.Execute(c, newBarrier())
}

// executeUnderLock executes a command that is valid only while l is held. l may be nil.
func (h *Host) executeUnderLock(c *Call, l *Lock, cmd *statepb.Command, wait waitLimits) (Result, error) {
	if l != nil {
		h.countCommit(l, 1)
		defer h.countCommit(l, -1)
	}
	return h.proposer.execute(c, cmd, &pendingCommand{Lock: l}, wait)
}

// countCommit adjusts the number of commands in flight under lock l. Pass 1 when a command starts
// and -1 when it finishes. When the last one finishes, countCommit revokes the lock if its TTL has
// expired in the meantime.
func (h *Host) countCommit(l *Lock, by int) {
	h.mu.Lock()
	defer h.unlock()
	h.proposer.countCommit(l, by)
	if !h.proposer.hasCommits(l) {
		h.revokeExpired(l)
	}
}

// AwaitLinearizable gives the same guarantee as Barrier, but normally uses Log.ReadIndex and so
// avoids a log entry. It falls back to a barrier if that fails or is slow, for example during a
// leader change.
func (h *Host) AwaitLinearizable(c *Call) error {
	return h.awaitLinearizable(c, func() time.Duration { return h.cfg.OpTimeout })
}

// AwaitLinearizableInLease is like AwaitLinearizable, but also fails once the host has no lease.
func (h *Host) AwaitLinearizableInLease(c *Call) error {
	if err := h.CheckView(); err != nil {
		return err
	}
	return h.awaitLinearizable(c, h.LeaseLeft)
}

// awaitLinearizable gives up after the operation timeout, or earlier if timeLeft reaches 0.
func (h *Host) awaitLinearizable(c *Call, timeLeft func() time.Duration) error {
	began, limit := time.Now(), h.cfg.OpTimeout
	if h.proposer.awaitReadIndex(c, min(readIndexTimeout, limit/2)) {
		return nil
	}
	if h.persistent.isDenyingKeys() {
		return ErrNoKey // see CheckView
	}
	deadline := time.Now().Add(max(limit-time.Since(began), limit/2))
	nextWait := func() time.Duration { return min(timeLeft(), time.Until(deadline)) }
	limits := waitLimits{timeout: max(nextWait(), time.Nanosecond), extend: nextWait, abortsIfCallerDies: true}
	_, err := h.proposer.execute(c, newBarrier(), &pendingCommand{}, limits)
	return err
}

// CheckView returns an error if View may be out of date by more than one lease.
func (h *Host) CheckView() error {
	err := h.CheckLease()
	if err != nil && h.persistent.isDenyingKeys() {
		// The holder of a keyed lock may have to look for its file before it can call CheckKey. It
		// would mistake any other error for an outage.
		return ErrNoKey
	}
	return err
}

// signalDelay is how long AwaitLinearizableOrSignal ignores signals. Programs do not expect EINTR
// from a regular file, so an ordinary round trip must not be interrupted.
const signalDelay = 250 * time.Millisecond

// AwaitLinearizableOrSignal is like AwaitLinearizable, but if the leader is slow to answer, the
// call becomes idle (see Call.Idle), and fails with ErrInterrupted when c.Cancel is closed.
func (h *Host) AwaitLinearizableOrSignal(c *Call) error {
	if h.proposer.awaitReadIndex(c, signalDelay) {
		return nil
	}

	result := make(chan error, 1)
	attempt := &Call{UID: c.UID}
	go func() { result <- h.AwaitLinearizable(attempt) }() // ends within the operation timeout

	c.ParkOnce()
	setIdle := c.IdleFunc()
	setIdle(true)
	defer c.Proceed()
	defer setIdle(false)
	select {
	case err := <-result:
		return err
	case <-c.Cancel:
		return ErrInterrupted
	}
}
