// This file creates, reserves and deletes the ephemeral files of keys; see also package keys.

package lockd

import (
	"cmp"
	"errors"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/keys"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// keyChecksPerTick bounds how long one sweep holds the host's mutex, and how many commands it puts
// ahead of a session renewal.
const keyChecksPerTick = 256

// ShouldReserveKey reports whether the caller should call MakeForLock even though the named file
// exists, because its predecessor was deleted under a waiting request. It returns true only once
// for each such deletion.
func (h *Host) ShouldReserveKey(dir uint64, name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.reservations.TakeMiss(dir, name)
}

// HasMissedKey reports whether the next call of ShouldReserveKey would return true.
func (h *Host) HasMissedKey(dir uint64, name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.reservations.HasMiss(dir, name)
}

// sweepAbandonedKeys deletes some of the files that were created for a lock that was never granted.
func (h *Host) sweepAbandonedKeys(now int64) {
	if h.phase != phaseRunning || h.reload != nil || h.CheckLease() != nil {
		return
	}
	abandoned, mayHaveMore := h.unlockedKeys.TakeAbandoned(keys.Sweep{
		View: h.View(), Now: now, Session: h.session.id(), IsLeader: h.leader == h.cfg.Name, HasLocks: h.table.HasLocks,
		MaxChecks: keyChecksPerTick - h.proposer.pendingCount(),
	})
	for _, ino := range abandoned {
		h.proposer.queueInternal(newUnusedNull(ino))
	}
	if mayHaveMore {
		h.ticker.tickFast()
	}
}

// newUnusedNull returns a request for a host lock in NL, which needs no lock on any directory. No
// process uses it, so the table soon releases it. That deletes the file, unless somebody else has
// locked it by then. With Expedite, the command leaves any lock or request of this host unchanged.
func newUnusedNull(ino uint64) *statepb.Command {
	step := &statepb.Step{Ino: ino, Want: uint32(queue.NL), Flags: uint32(queue.Expedite)}
	return &statepb.Command{Op: &statepb.Command_Acquire{Acquire: &statepb.Acquire{Steps: []*statepb.Step{step}}}}
}

// IsReleasingLazily reports whether a lazy release of this host's lock on an ephemeral file is
// still pending. The host's view shows the file until the release is applied. Any command executed
// after this call is applied after the release.
func (h *Host) IsReleasingLazily(file uint64) bool {
	_, found := h.proposer.findLazyRelease(file)
	return found
}

// AwaitLazyReleases proposes the pending lazy release of a file, and waits until it is applied. If
// ino is a directory, it does so for all files in that directory. Without a quorum, it gives up
// once the release is older than Config.OpTimeout, and the files may or may not still exist. It
// returns false only if the caller is interrupted.
func (h *Host) AwaitLazyReleases(c *Call, ino uint64) bool {
	r, found := h.proposer.findLazyRelease(ino)
	if !found {
		return true
	}
	left := h.cfg.OpTimeout - time.Duration(h.cfg.Now()-r.queuedAt)
	if left <= 0 {
		return true
	}
	_, err := h.proposer.execute(c, newBarrier(), &pendingCommand{}, waitLimits{timeout: left, cancel: c.Done()})
	return !errors.Is(err, ErrInterrupted)
}

// MakeForLock executes a Make command for a caller that is about to lock the file. Unlike Execute,
// it waits as a lock request does: until the caller is interrupted (ErrInterrupted) or the timeout
// expires (ErrTimeout). The timeout may be Forever. A timeout of 0 waits at most Config.OpTimeout,
// and not at all if the lease has expired; the error is then ErrNoQuorum. If a drain or
// a shutdown would refuse the lock, it refuses the file too, with ErrDraining.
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
		if err := h.CheckNewcomer(c); err != nil {
			return Result{}, err
		}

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
