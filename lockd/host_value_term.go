// This file ties values to the locks of leaders; see lockd/state/key_file.go.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// ValueKind says how long the values last that are committed under a lock. The numbers are handed
// over in a reload.
type ValueKind uint8

const (
	OrdinaryValue ValueKind = iota // lasts as long as its file
	KeyValue                       // keeps its file alive, even in an ephemeral directory
	TermValue                      // is erased when its lock ends, or is converted below PW
)

// applyValueKind makes a commit under l store a value of l's kind. l may be nil.
func (h *Host) applyValueKind(l *Lock, commit *statepb.Commit) {
	if l == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if l.rare == nil || l.rare.valueKind == OrdinaryValue {
		return
	}
	commit.OfKey = true
	if l.rare.valueKind == TermValue {
		commit.OfTerm = true
		l.rare.hasTermValue = true
	}
}

// EndTerm starts to erase the term value of a lock that is about to be released, or converted below
// PW. Those calls do that too, so call EndTerm only to wait for it. The result is nil if l has no
// term value. Otherwise it returns once the value is gone, or at the latest after Config.OpTimeout.
func (h *Host) EndTerm(l *Lock) (wait func()) {
	h.mu.Lock()
	defer h.unlock()
	erased := h.endTerm(l)
	if erased == nil {
		return nil
	}
	return func() {
		select {
		case <-erased:
		case <-time.After(h.cfg.OpTimeout):
		}
	}
}

// endTerm erases the value that l has committed for its term, if any. Nobody gets a conflicting
// lock before that is applied. It must be called while l is still held.
func (h *Host) endTerm(l *Lock) (erased <-chan struct{}) {
	if l.rare == nil || !l.rare.hasTermValue {
		return nil
	}
	l.rare.hasTermValue = false
	if !l.entry.IsHeld() || !l.entry.Mode.Writes() || h.phase == phaseClosed {
		return nil // the end of the session erases it
	}
	return h.holdUntilApplied(l, &statepb.Command{Op: &statepb.Command_EndTerm{EndTerm: &statepb.EndTerm{Ino: l.entry.Ino}}})
}
