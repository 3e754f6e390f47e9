package table

import (
	"iter"
	"math"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file emits blocking notices, which VMS calls blocking ASTs. Such a notice tells the holder
// of a lock which request it is blocking.

// maxRenotifiedBlockers keeps a crowd of holders from being notified again for every new request.
// If at most this many locks block a request, their holders always get a notice. Larger crowds are
// notified only of the first waiting request for each mode.
const maxRenotifiedBlockers = 64

// notifyBlockers emits a Blocking event for the locks that block request l at resource r.
func (t *Table) notifyBlockers(l *Lock, r *resource) {
	mode := l.modeAt(r)
	isFirst := r.q.WantedCount(mode) == 1
	if l.IsStopped() {
		isFirst = l.waiting.stopped.isFirst()
	}
	if !isFirst && r.q.ConflictCount(mode) > maxRenotifiedBlockers {
		return
	}
	if isFirst && t.notices.deferIfMany(r.noticeCandidateCount(mode), noticeCause{top: r, wanted: mode}, Requester{}) {
		return
	}

	for b := range t.queueBlockers(l) {
		switch {
		case b.Waiting:
			return // all remaining blockers are waiters
		case b.Intent && !isFirst && r.intentCount() > maxRenotifiedBlockers:
		case b.Intent:
			for o := range r.intentHolders(math.MaxInt) {
				if n := o.intentsAt(r); n[intentIndex(b.Mode)] > 0 && !t.isExemptFrom(l, o, r) {
					t.emit(Event{Kind: Blocking, Lock: o, Mode: mode, Waiter: l, Ino: r.ino})
				}
			}
		case !b.Ceiling:
			t.emit(Event{Kind: Blocking, Lock: b.Holder, Mode: mode, Waiter: l, Ino: r.ino})
		}
	}
}

// noticeCandidateCount estimates the cost of sending blocking notices for a request at r in the
// given mode. It returns how many locks would have to be visited.
func (r *resource) noticeCandidateCount(mode queue.Mode) int {
	looks := r.q.ConflictCount(mode)
	if r.q.IntentCount(queue.CW) > 0 && !queue.Compatible(queue.CW, mode) {
		return max(looks, r.intentCount())
	}
	return looks
}

// notifyOfRecall emits Blocking events for the local locks that conflict with a recall of r's host
// lock. Notifying all the locks below a directory can be expensive, so they get an event only for
// the first remote request in each mode.
func (t *Table) notifyOfRecall(r *resource, wanted queue.Mode, by Requester) {
	isFirst := r.recall.details != nil && !r.recall.details.notifiedModes[wanted]
	if isFirst {
		r.recall.details.notifiedModes[wanted] = true
		if t.notices.deferIfMany(r.noticeCandidateCount(wanted), noticeCause{top: r, wanted: wanted, isRemote: true}, by) {
			return
		}
	}

	if isFirst || r.q.ConflictCount(wanted) <= maxRenotifiedBlockers {
		for l := range r.q.ConflictingHolders(wanted) {
			t.emit(Event{Kind: Blocking, Lock: l, Mode: wanted, Requester: by, Ino: r.ino})
		}
	}

	if !isFirst && (r.recall.details != nil || r.intentCount() > maxRenotifiedBlockers) {
		return
	}
	for i := range 2 {
		m := queue.CR + queue.Mode(i)
		if r.q.IntentCount(m) == 0 || queue.Compatible(m, wanted) {
			continue
		}
		for o := range r.intentHolders(math.MaxInt) {
			if o.intentsAt(r)[i] > 0 {
				t.emit(Event{Kind: Blocking, Lock: o, Mode: wanted, Requester: by, Ino: r.ino})
			}
		}
	}
}

// NotifyBlocking emits the Blocking events that l would get if it were granted now. It is used when
// another process takes over the lock.
func (t *Table) NotifyBlocking(l *Lock) { t.notifyFirstBlocked(l) }

// NotifyOfReportedWaits tells a newly granted lock about the remote requests that it blocks. It
// emits Blocking events based on the reports in v, because a recall identifies only the first
// blocked request.
//
// Call it a short time after the grant. Reports lag behind, so an immediate call could name
// requests that have already stopped waiting.
func (t *Table) NotifyOfReportedWaits(l *Lock, v *state.View) {
	for mode, w := range t.ReportedWaitsBlockedBy(l, v) {
		t.emit(Event{Kind: Blocking, Lock: l, Mode: mode, Requester: Requester{Session: w.Session, PID: w.PID, Comm: w.Comm}, Ino: w.WaitsAt})
	}
}

// ReportedWaitsBlockedBy yields the modes of the remote requests that l blocks. The requests may be
// waiting at l's resource or at any of its ancestors. Each mode is yielded once per resource, along
// with the report of one such request.
func (t *Table) ReportedWaitsBlockedBy(l *Lock, v *state.View) iter.Seq2[queue.Mode, *state.Report] {
	return func(yield func(queue.Mode, *state.Report) bool) {
		for r, held := l.resource, l.Mode; r != nil && held > queue.NL; r, held = r.parent, l.Mode.Intent() {
			for mode, w := range v.WaitsBlockedBy(r.ino, t.session, held) {
				if !yield(mode, w) {
					return
				}
			}
		}
	}
}

// notifyFirstBlocked emits Blocking events for the newly granted lock l, at its resource and at
// each ancestor. There is one event for a conflicting recall, and one for the first blocked local
// request in each mode.
func (t *Table) notifyFirstBlocked(l *Lock) {
	if w := l.resource; w.recall.conflictsWith(l.Mode) {
		t.emit(Event{Kind: Blocking, Lock: l, Mode: w.recall.mode, Requester: w.recall.details.requester, Ino: w.ino})
	}
	if r := l.resource; r.q.WaiterCount() > 0 {
		t.notifyOfEachMode(l, r, r.q.FirstBlockedBy(l))
	}
	t.notifyOfStopped(l, l.resource, l.Mode)
	t.notifyFirstBlockedAbove(l)
}

// notifyOfStopped emits a Blocking event for the first stopped request in each mode that l blocks at
// r, where it has the given lock or intent.
func (t *Table) notifyOfStopped(l *Lock, r *resource, held queue.Mode) {
	for first := range t.gate.firstsBlockedBy(r.ino, held) {
		t.emit(Event{Kind: Blocking, Lock: l, Mode: first.lock.Wanted, Waiter: first.lock, Ino: r.ino})
	}
}

// notifyFirstBlockedAbove emits Blocking events for the requests that are blocked by l's intents.
// At each ancestor, there is one event for a conflicting recall, and one for the first blocked
// local request in each mode.
func (t *Table) notifyFirstBlockedAbove(l *Lock) {
	intent := l.Mode.Intent()
	if intent == queue.None {
		return
	}
	for a := l.resource.parent; a != nil; a = a.parent {
		if a.recall.conflictsWith(intent) {
			t.emit(Event{Kind: Blocking, Lock: l, Mode: a.recall.mode, Requester: a.recall.details.requester, Ino: a.ino})
		}
		if a.q.WaiterCount() > 0 {
			t.notifyOfEachMode(l, a, a.q.FirstBlockedByIntents(intent))
		}
		t.notifyOfStopped(l, a, intent)
	}
}

// notifyOfEachMode emits a Blocking event for l about each of the given requests. The requests must
// be waiting at r. The caller passes one request per mode.
func (t *Table) notifyOfEachMode(l *Lock, r *resource, blocked []*Lock) {
	for _, w := range blocked {
		t.emit(Event{Kind: Blocking, Lock: l, Mode: w.modeAt(r), Waiter: w, Ino: r.ino})
	}
}

// notifyMovedLocks emits Blocking events after a node has moved. The locks at and below the node
// may block requests that are waiting at its new ancestors.
func (t *Table) notifyMovedLocks(move state.Change) {
	r := t.resources[move.Ino]
	if r == nil || move.Parent == move.NewParent || !t.isWantedOnPath(r.parent) {
		return
	}
	if t.notices.deferIfMany(r.q.HolderCount()+r.intentCount(), noticeCause{top: r}, Requester{}) {
		return
	}
	for l := range r.q.Holders() {
		t.notifyFirstBlockedAbove(l)
	}
	for l := range t.locksBelow(r) {
		t.notifyFirstBlockedAbove(l)
	}
}

// IsAwaited reports whether a request, local or remote, waits for the resource of the held lock l
// itself, rather than for a directory above it.
func (t *Table) IsAwaited(l *Lock) bool {
	r := l.resource
	return r != nil && (r.hasPendingRequests() || t.firstWaitingFor[r.ino] != nil)
}

// IsBlocking reports whether l blocks any request, local or remote.
func (t *Table) IsBlocking(l *Lock) bool {
	if l.resource == nil || l.Mode == queue.None {
		return false
	}
	blocksAt := func(r *resource, m queue.Mode, blocked []*Lock) bool {
		for range t.gate.firstsBlockedBy(r.ino, m) {
			return true
		}
		return len(blocked) > 0 || r.recall.conflictsWith(m)
	}
	if intent := l.Mode.Intent(); intent != queue.None {
		for a := l.resource.parent; a != nil; a = a.parent {
			if blocksAt(a, intent, a.q.FirstBlockedByIntents(intent)) {
				return true
			}
		}
	}
	return blocksAt(l.resource, l.Mode, l.resource.q.FirstBlockedBy(l)) || t.isAwaitedSlot(l.resource, l.Mode)
}
