package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// The head of a semaphore's queue requests all slots, and keeps the first that is granted. If its host
// died with those requests in the state's queues, it would be granted one slot after another, and
// nobody could use the semaphore until its session expired. So once such a request has recalled a slot
// that another host reports as held, it steps back: the table cancels the raise, and proposes it again
// when that holder is gone. A dead host never does.
//
// The request stays in its local queue, and its report keeps later requests at their gates. It steps
// back only once, so that a faster host cannot pass it again and again.

// maxSlotWaits bounds the work of a Tick. Any further requests wait in the state's queues.
const maxSlotWaits = 256

// slotPhase is the progress of a request for a slot.
type slotPhase uint8

const (
	slotUntracked   slotPhase = iota
	slotQueued                // its raise is in the state's queue, but no holder is reported yet
	slotSteppedBack           // it has no raise
	slotReturned              // it is an ordinary request again
)

// slotWaits lists the slots whose first request is in the phase slotQueued or slotSteppedBack. They
// have to be polled, because the state announces no change when a holder's report comes or goes.
type slotWaits struct {
	slots []*resource
}

// add reports whether there is room for r.
func (s *slotWaits) add(r *resource) bool {
	if s.contains(r) {
		return true
	}
	if len(s.slots) == maxSlotWaits {
		return false
	}
	s.slots = append(s.slots, r)
	return true
}

func (s *slotWaits) contains(r *resource) bool { return slices.Contains(s.slots, r) }

// areFew reports whether the slots are cheap enough to poll after every command of another host, and
// not only at each Tick.
func (s *slotWaits) areFew() bool { return len(s.slots) <= 8 }

// current drops the slots whose requests have ended or returned, and returns the rest.
func (s *slotWaits) current() []*resource {
	s.slots = slices.DeleteFunc(s.slots, func(r *resource) bool {
		phase := r.slotPhaseOfHead()
		return phase != slotQueued && phase != slotSteppedBack
	})
	return s.slots
}

func (r *resource) slotPhaseOfHead() slotPhase {
	head, isWaiting := r.q.Head()
	if !isWaiting || head.Intent {
		return slotUntracked
	}
	return head.Holder.waiting.slotPhase
}

// stepsBackFromSlot advances the phase of l, the next request at r, and reports whether r needs no
// raise for the time being.
func (t *Table) stepsBackFromSlot(r *resource, l *Lock) bool {
	w := l.waiting
	if w.slotPhase == slotReturned || (w.slotPhase == slotUntracked && !r.host.isRaiseQueued()) {
		return false
	}
	if !t.waitsForAnySlot(r, l) || !t.slotWaits.add(r) {
		return false
	}

	switch {
	case t.isHeldElsewhere(r):
		w.slotPhase = slotSteppedBack
	case w.slotPhase == slotSteppedBack:
		w.slotPhase = slotReturned
	default:
		w.slotPhase = slotQueued
	}
	// A request for NL behind l gets its host lock only next to a raise; see requestNull.
	return w.slotPhase == slotSteppedBack && r.q.WaiterCount() == 1
}

// waitsForAnySlot recognizes a semaphore's requests by NoDlckWt, which they have because any slot
// will do.
func (t *Table) waitsForAnySlot(r *resource, l *Lock) bool {
	isPlainWait := l.resource == r && l.Wanted == queue.EX && !l.isTryLock() && !l.skipsQueue()
	return isPlainWait && l.Flags&queue.NoDlckWt != 0 && t.isSlot(r)
}

func (t *Table) isSlot(r *resource) bool {
	if t.cfg.Reports == nil {
		return false
	}
	v := t.cfg.Reports.View()
	n := v.Node(r.ino)
	if n == nil || n.Dir || v.Node(n.Parent) == nil {
		return false
	}
	_, hasSlots := v.Node(n.Parent).Xattr(state.XattrSlots)
	return hasSlots && state.IsSlotName(n.Name)
}

// isHeldElsewhere reports whether another host has reported an EX lock on r, and not given r up since.
func (t *Table) isHeldElsewhere(r *resource) bool {
	const maxReports = 4 // the holder's, and perhaps some that are about to be withdrawn
	v := t.cfg.Reports.View()
	for held := range v.HeldReports(r.ino, maxReports) {
		if held.Session != t.session && held.Mode == queue.EX && v.HostLock(r.ino, held.Session) == queue.EX {
			return true
		}
	}
	return false
}

// reviewSlotWaits has the slots reconciled whose holders have been reported, or are gone.
func (t *Table) reviewSlotWaits() {
	for _, r := range t.slotWaits.current() {
		hasSteppedBack := r.slotPhaseOfHead() == slotSteppedBack
		if hasSteppedBack != t.isHeldElsewhere(r) {
			t.markDirty(r)
		}
	}
}

// applyReleaseElsewhere lets a request return to its slot without waiting for the next Tick.
func (t *Table) applyReleaseElsewhere(ino uint64) {
	if r := t.resources[ino]; r != nil && r.slotPhaseOfHead() == slotSteppedBack {
		t.markDirty(r)
	}
}

// isAwaitedSlot reports whether r is a slot that another host is waiting for, with or without a recall.
func (t *Table) isAwaitedSlot(r *resource, held queue.Mode) bool {
	if !t.isSlot(r) {
		return false
	}
	for range t.cfg.Reports.View().WaitsBlockedBy(r.ino, t.session, held) {
		return true
	}
	return false
}
