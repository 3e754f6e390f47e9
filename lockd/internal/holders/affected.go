// This file tells a drain which holders a stop of the daemon would affect.

package holders

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// IsAffectedByLoss reports whether the loss of the descriptor's lock would get a process terminated
// by the default fence, or be noticed by a listener. The caller must hold the host's mutex.
func (e *Entry) IsAffectedByLoss() bool {
	file := e.File()
	if file == nil {
		return false
	}
	return mayHaveListener(file) || (e.IsGuarded() && !file.Flags().Spares(e.grant.Flags()))
}

// NeedsSearch reports whether a loss would affect nobody but the processes that the guard's search
// finds. There may be none. The caller must hold the host's mutex.
func (e *Entry) NeedsSearch() bool {
	file := e.File()
	return file != nil && e.IsGuarded() && !mayHaveListener(file)
}

// An AffectedRangeOwner is an owner of byte ranges that their loss would affect.
type AffectedRangeOwner struct {
	Ino  uint64
	Mode queue.Mode
	PID  uint32
}

// AffectedRangeOwners yields the owners of byte ranges that are under a fence or the default fence.
func (r *Registry) AffectedRangeOwners() iter.Seq[AffectedRangeOwner] {
	r.host.AssertHeld()
	return func(yield func(AffectedRangeOwner) bool) {
		for key, x := range r.ranges {
			if x.termination == nil && !yield(AffectedRangeOwner{Ino: key.Ino, Mode: x.Mode, PID: x.PID}) {
				return
			}
		}
		for key, e := range r.writers {
			if r.ranges[key] != nil || !e.IsGuarded() || !e.IsAffectedByLoss() {
				continue
			}
			if !yield(AffectedRangeOwner{Ino: key.Ino, Mode: queue.EX, PID: e.grant.Data.PID}) {
				return
			}
		}
	}
}
