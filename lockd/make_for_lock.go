// How a file is created as the first step of a lock request.

package lockd

import (
	"cmp"
	"errors"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// MakeForLock executes a Make command for a caller that is about to lock the file. Unlike Execute,
// it waits as a lock request does: until the caller is interrupted (ErrInterrupted), or until the
// timeout, which may be Forever (ErrTimeout). A timeout of 0 stands for Config.OpTimeout, and ends
// with ErrNoQuorum, immediately if the lease has expired.
//
// The file may be created even after an error. The error is state.Exists, with the inode number in
// the result, if the name existed already or an earlier attempt of this call has created it.
func (h *Host) MakeForLock(c *Call, op *statepb.Make, timeout time.Duration) (Result, error) {
	if timeout == 0 && h.CheckLease() != nil {
		return Result{}, ErrNoQuorum
	}
	start := time.Now()
	remaining := func() time.Duration { return cmp.Or(timeout, h.cfg.OpTimeout) - time.Since(start) }
	for left := remaining(); left > 0; left = remaining() {
		// An attempt is bounded because it cannot be interrupted while it waits for its user's
		// turn, and notices a full disk only when it times out.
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
