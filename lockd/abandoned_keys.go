// This file deletes ephemeral files that were created for a lock that was never granted.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

const (
	// abandonedKeyAge is the time that a file's creator has to make its lock request.
	abandonedKeyAge = time.Second
	// keyChecksPerTick bounds how long one sweep holds the host's mutex, and how many commands it
	// puts ahead of a session renewal.
	keyChecksPerTick = 256
)

// An unlockedKey is an ephemeral file that was created for a lock request, but without a host lock,
// usually because a directory above it was locked. If the request times out or its daemon dies, no
// release will ever delete the file.
//
// The state cannot tell such a file from one that a user wants to keep, so every host remembers
// them from the log. The creating host deletes the file once nobody there waits for it. If that
// host's session has ended, the leader does.
type unlockedKey struct {
	session   uint64
	createdAt int64
}

// noteUnlockedKeys records the unlocked keys that a log entry has created.
func (h *Host) noteUnlockedKeys(changes []state.Change, v *state.View) {
	for i := range changes {
		c := &changes[i]
		if c.IsKey && isUnusedEphemeral(v, c.Ino) {
			h.unlockedKeys[c.Ino] = unlockedKey{session: c.Session, createdAt: h.cfg.Now()}
		}
	}
}

// sweepAbandonedKeys checks a random sample of the unlocked keys, and deletes the abandoned ones.
func (h *Host) sweepAbandonedKeys(now int64) {
	if h.phase != phaseRunning || h.reload != nil || h.CheckLease() != nil {
		return
	}
	v := h.View()
	checksLeft := keyChecksPerTick - h.proposer.pendingCount()
	for ino, key := range h.unlockedKeys {
		if checksLeft <= 0 {
			return
		}
		checksLeft--

		_, isCreatorAlive := v.Session(key.session)
		isResponsible := key.session == h.session.id() || (!isCreatorAlive && h.leader == h.cfg.Name)
		isAbandoned := now-key.createdAt >= int64(abandonedKeyAge) && !h.table.HasLocks(ino)
		switch {
		case !isUnusedEphemeral(v, ino):
		case isResponsible && isAbandoned:
			h.acquireUnusedNull(ino)
		default:
			continue
		}
		delete(h.unlockedKeys, ino)
		h.ticker.tickFast() // there may be more than one sample
	}
}

// acquireUnusedNull requests a host lock in NL, which needs no lock on any directory. No process
// uses it, so the table soon releases it. That deletes the file, unless somebody else has locked it
// by then. With Expedite, the command leaves any lock or request of this host unchanged.
func (h *Host) acquireUnusedNull(ino uint64) {
	step := &statepb.Step{Ino: ino, Want: uint32(queue.NL), Flags: uint32(queue.Expedite)}
	acquire := &statepb.Acquire{Steps: []*statepb.Step{step}}
	h.proposer.queueInternal(&statepb.Command{Op: &statepb.Command_Acquire{Acquire: acquire}})
}

// isUnusedEphemeral reports whether a file is ephemeral, has no host lock, and was never written.
func isUnusedEphemeral(v *state.View, ino uint64) bool {
	for range v.HostLocks(ino) {
		return false
	}
	n := v.Node(ino)
	return n != nil && n.Generation == 0 && isEphemeralDir(v, n.Parent)
}
