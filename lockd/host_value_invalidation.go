// This file marks values invalid.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// UnfinishedWork is a set of reasons to mark a value invalid if its PW or EX lock is lost.
type UnfinishedWork uint8

const (
	OwnWrites      UnfinishedWork = 1 << iota // the lock's descriptor has uncommitted writes
	BorrowedWrites                            // another descriptor has some under this lock
	// DeclaredWork means that the holder has asked for the mark. It has no effect on a persistent
	// lock, which outlives its holder.
	DeclaredWork
)

// SetInvalidatesOnLoss adds or removes a reason to invalidate the value when the host takes l away
// from a PW or EX holder. Releasing l clears all reasons.
//
// It delivers no notices, so the caller may hold a mutex that l's Listener needs.
func (h *Host) SetInvalidatesOnLoss(l *Lock, reason UnfinishedWork, invalidates bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if invalidates {
		l.ensureRare().unfinishedWork |= reason
	} else if l.rare != nil {
		l.rare.unfinishedWork &^= reason
	}
}

// HasUnfinishedWork reports whether SetInvalidatesOnLoss has set the given reason.
func (h *Host) HasUnfinishedWork(l *Lock, reason UnfinishedWork) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return l.rare != nil && l.rare.unfinishedWork&reason != 0
}

// revokeFromRunningHolder revokes a lock because the daemon or a mount is going away. To the holder
// that is the same as a crash, so it marks the value as a crash does.
func (h *Host) revokeFromRunningHolder(l *Lock, why string) {
	isInternal := l.rare != nil && l.rare.isInternal
	if l.Mode().Writes() && !isInternal {
		l.ensureRare().unfinishedWork |= DeclaredWork
	}
	h.revokeLock(l, why)
}

// Invalidate marks a resource's value as invalid on behalf of the holder of l, and waits for that.
// It does nothing if the lock is lost.
func (h *Host) Invalidate(c *Call, l *Lock, ino uint64) error {
	_, err := h.executeUnderLock(c, l, newInvalidate(ino), waitLimits{timeout: h.cfg.OpTimeout, staysQueued: true})
	if err == ErrLost {
		return nil
	}
	return err
}

// StartInvalidation marks the value invalid if l is held in PW or EX. The mark precedes every later
// commit and every conflicting grant, even if l is released at once. The callback runs when the
// mark has been applied, or at the latest after Config.OpTimeout or at the end of the lease.
//
// Like SetInvalidatesOnLoss, it neither blocks nor delivers notices.
func (h *Host) StartInvalidation(l *Lock, done func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !l.Mode().Writes() || !l.entry.IsHeld() || h.phase == phaseClosed {
		done()
		return
	}
	marked := h.invalidateValueUnderLock(l)
	h.proposer.wakeUp()
	h.goroutines.Go(func() {
		defer done()
		select {
		case <-marked:
		case <-time.After(min(h.cfg.OpTimeout, h.LeaseLeft())):
		}
	})
}

func (h *Host) invalidateValueUnderLock(l *Lock) (marked <-chan struct{}) {
	return h.holdUntilApplied(l, newInvalidate(l.entry.Ino))
}

func newInvalidate(ino uint64) *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_Invalidate{Invalidate: &statepb.Invalidate{Ino: ino}}}
}
