package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// applyRemoved handles the removal of a node. If the node survives as an unlinked file, its
// resource is only detached from the tree. Otherwise its locks are lost, its requests are refused,
// and the resource is deleted.
func (t *Table) applyRemoved(c state.Change) {
	r := t.resources[c.Ino]
	if r == nil {
		return
	}
	if c.Unlinked {
		t.unlinkResource(r)
		t.processChanges()
		return
	}

	here := slices.Collect(t.LocksOf(r.ino))
	r.q.SetCeiling(queue.None) // lowering the ceiling cannot grant anything
	for _, l := range here {
		if l.Mode == queue.None {
			t.refuseRequest(l, NotFound)
		} else {
			t.dropLock(l)
			t.emit(Event{Kind: Lost, Lock: l})
		}
		t.advancePassedLocks()
	}
	t.processChanges()

	if r.isRemoved {
		return
	}
	t.pinCount -= int(r.pins)
	p := r.parent
	t.removeResource(r)
	if p != nil {
		t.markDirty(p)
		t.processChanges()
	}
}

// unlinkResource detaches an unlinked file from the tree. Its locks give up their intents. Requests
// that are waiting for a new lock on the file are refused, unless they have Lock.OutlivesName set.
func (t *Table) unlinkResource(r *resource) {
	r.recall.removable, r.recall.isRevokingRemovable = false, false
	t.markDirty(r)
	for _, l := range slices.Collect(t.LocksOf(r.ino)) {
		if l.Mode == queue.None && !l.OutlivesName {
			t.refuseRequest(l, NotFound)
			t.advancePassedLocks()
		}
	}
	parent := r.parent
	if parent == nil {
		return
	}
	t.moveSubtree(r, nil)
	t.markDirty(parent)
}

// applyMoved moves a renamed node's resource to its new directory. A rename within one directory
// does not affect locks.
func (t *Table) applyMoved(c state.Change) {
	r := t.resources[c.Ino]
	if r == nil || c.Parent == c.NewParent {
		return
	}
	oldParent := r.parent
	var newParent *resource
	// Config.Tree reflects the end of the entry, which may have moved the node again.
	if ino, ok := t.cfg.Tree.Parent(r.ino); ok {
		newParent = t.findResource(ino)
	}
	if newParent == oldParent {
		return
	}
	t.moveSubtree(r, newParent)
	if oldParent != nil {
		t.markDirty(oldParent)
	}
	t.processChanges()
}

// moveSubtree moves r and its descendants into the given directory. A nil directory removes them
// from the tree. Held locks get intents on their new ancestors. Waiting requests are withdrawn and
// started again from the root.
func (t *Table) moveSubtree(r *resource, to *resource) {
	type request struct {
		mode  queue.Mode
		flags queue.Flags
		conv  bool
		own   OwnLocks
	}

	waiting := t.waitsWithin(r)
	requests := make(map[*Lock]request)
	for _, l := range waiting {
		if l.waitResource() != nil { // it was not granted in the meantime
			requests[l] = request{l.waiting.mainMode, l.Flags, l.isConversion(), l.copyOwn()}
			t.withdrawRequest(l)
			t.advancePassedLocks()
		}
	}

	t.moveHeldLocks(r, to)
	if t.pinCount > 0 {
		t.markTreeDirty(r) // it may have come from below a pinned directory, or be below one
	}

	for _, l := range waiting {
		if a, ok := requests[l]; ok && l.resource != nil {
			t.startRequest(l, a.mode, a.flags, a.own, a.conv)
			// The new path may have locks of the same owner, which the caller has yet to find.
			if l.waitResource() != nil {
				t.emit(Event{Kind: Waiting, Lock: l, Ino: l.waitResource().ino})
			}
		}
	}
}

// moveHeldLocks moves r into the given directory, and transfers the intents of its locks from the
// old ancestors to the new ones. No request may be waiting at or below r.
//
// Intents are only counted, so the locks usually need not be visited one by one. That is necessary
// only if a request is waiting on an old or new ancestor, or if t.blockedOrphans is not empty.
func (t *Table) moveHeldLocks(r, to *resource) {
	var counts [2]uint32
	intent := queue.None
	for m := queue.CR; m <= queue.EX; m++ {
		if n := r.q.GrantCount(m); n > 0 {
			counts[intentIndex(m.Intent())] += uint32(n)
			intent = queue.Join(intent, m.Intent())
		}
	}

	old := r.parent
	var held []*Lock
	if t.isWantedOnPath(old) || t.isWantedOnPath(to) || len(t.blockedOrphans) > 0 {
		held = t.heldWithin(r)
	}

	t.countIndexedWithin(r, -1)
	r.unlink()
	t.recheckOwnersWaitsOf(held) // must precede the change of intents; see replaceGrant
	for _, l := range held {
		if l.isBecomingOrphan { // its blocker may be on the old path
			t.pendingOrphans = append(t.pendingOrphans, l)
		}
	}

	for i, n := range counts {
		m := queue.CR + queue.Mode(i)
		for a := to; a != nil && n > 0; a = a.parent {
			a.q.AddIntents(m, n)
			t.removeIdle(a)
		}
		for a := old; a != nil && n > 0; a = a.parent {
			t.noteGrants(a, a.q.ReleaseIntents(m, n))
			t.afterRelease(a)
		}
	}

	if to == nil {
		return
	}
	r.link(to)
	t.countIndexedWithin(r, 1)
	t.dropUncovered(r, intent)
	// This must follow dropUncovered, or a request could pass by reusing an intent that is dropped.
	t.recheckOwnersWaitsOf(held)
	t.recheckQueuesAbove(r)
	if r.q.GroupMode().Intent() != queue.None {
		t.announceNewConflicts(old, to)
	}
}

// heldWithin returns the locks held at and below r. No request may be waiting in that subtree.
func (t *Table) heldWithin(r *resource) []*Lock {
	return slices.AppendSeq(slices.Collect(r.q.Holders()), t.locksBelow(r))
}

// isWantedOnPath reports whether a request from any host is waiting on r or one of its ancestors. r
// may be nil.
func (t *Table) isWantedOnPath(r *resource) bool {
	for ; r != nil; r = r.parent {
		if r.q.WaiterCount() > 0 || t.firstWaitingFor[r.ino] != nil || r.recall.mode != queue.None {
			return true
		}
	}
	return false
}

// dropUncovered is a safety net for renames. It revokes the locks at and below r if a new ancestor
// has a conflicting local lock or an insufficient host lock. That should not happen, because a
// process locks the destination directory before it moves locked files.
func (t *Table) dropUncovered(r *resource, intent queue.Mode) {
	uncovered := false
	for a := r.parent; a != nil; a = a.parent {
		uncovered = uncovered || !a.host.effectiveMode().Covers(a.q.GroupMode()) || a.conflictsWithIntent(intent)
	}
	if !uncovered {
		return
	}
	for _, l := range t.heldWithin(r) {
		if l.Mode.Intent() != queue.None {
			t.dropLock(l)
			t.emit(Event{Kind: Lost, Lock: l})
		}
	}
}

// announceNewConflicts emits a Waiting event for each request that a rename may have blocked.
// Renaming a locked file places intents on its new ancestors, where requests may be waiting. The
// event makes the host check who owns the file's locks, because a process's own intents must not
// block its requests.
func (t *Table) announceNewConflicts(from, to *resource) {
	var waiting []*Lock
	for a := to; a != nil; a = a.parent {
		wasAncestor := from != nil && from.isAtOrBelow(a)
		if wasAncestor {
			break
		}
		for e := range a.q.WaitingEntries() {
			waiting = append(waiting, e.Holder)
		}
	}
	for _, l := range sortByRank(waiting) {
		t.emit(Event{Kind: Waiting, Lock: l, Ino: l.WaitsAt()})
	}
}

// conflictsWithIntent reports whether any lock on r itself is held in a mode that is incompatible
// with the given intent.
func (r *resource) conflictsWithIntent(intent queue.Mode) bool {
	for range r.q.ConflictingHolders(intent) {
		return true
	}
	return false
}

// recheckOwnersWaitsOf re-evaluates the waiting requests of the processes that hold the given
// locks. A request ignores the intents of its own process, and a rename moves those intents to
// other directories.
func (t *Table) recheckOwnersWaitsOf(held []*Lock) {
	for _, l := range held {
		t.recheckOwnersWaits(l)
	}
}
