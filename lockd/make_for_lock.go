// This file creates a file as the first step of a lock request.

package lockd

import (
	"cmp"
	"errors"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// MakeForLock executes a Make command for a caller that is about to lock the file. Unlike Execute,
// it waits as a lock request does: until the caller is interrupted (ErrInterrupted) or the timeout
// expires (ErrTimeout). The timeout may be Forever. A timeout of 0 waits at most Config.OpTimeout,
// and not at all if the lease has expired; the error is then ErrNoQuorum.
//
// An error does not guarantee that the file was not created. If the name already existed, or an
// earlier attempt in this call created it, the error is state.Exists and the result contains the
// inode number.
func (h *Host) MakeForLock(c *Call, op *statepb.Make, timeout time.Duration) (Result, error) {
	if timeout == 0 && h.CheckLease() != nil {
		return Result{}, ErrNoQuorum
	}
	start := time.Now()
	remaining := func() time.Duration { return cmp.Or(timeout, h.cfg.OpTimeout) - time.Since(start) }
	for left := remaining(); left > 0; left = remaining() {
		// Bound each attempt, because execute cannot be interrupted while it waits for the user's
		// window, and notices that the disk has filled up only when it times out.
		limits, attempted := waitLimits{timeout: min(left, h.cfg.OpTimeout), cancel: c.Done()}, time.Now()
		res, err := h.proposer.execute(c, &statepb.Command{Op: &statepb.Command_Make{Make: op}}, &pendingCommand{}, limits)
		timedOut := errors.Is(err, ErrNoQuorum) && time.Since(attempted) >= limits.timeout
		if !timedOut && !errors.Is(err, errResultMissed) {
			return res, err
		}
	}
	if timeout == 0 {
		return Result{}, ErrNoQuorum
	}
	return Result{}, ErrTimeout
}
