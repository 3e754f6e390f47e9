// This file acts on what package keys finds out about ephemeral files.

package lockd

import (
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
