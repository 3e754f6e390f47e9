package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// RestoreView resynchronizes the table with a complete state, after the host fell so far behind
// that it received a snapshot instead of the individual changes. The results of its pending
// commands are lost, but their effects are visible in v. Config.Tree must already reflect v.
func (t *Table) RestoreView(v *state.View) {
	session, ok := v.Session(t.session)
	if !ok {
		t.EndSession()
		t.rebuildTree()
		t.processChanges()
		return
	}

	// Forget what the table knew about its host locks, and reload them from the view.
	grants := t.dropAppliedCommands(session.Seq)
	for r := t.allResources.First(); r != nil; r = r.links.Next() {
		r.host.mode = queue.None
		r.recall.removable = r.recall.pendingRemovable > 0
		t.clearRecall(r)
		r.recall.clearTryLocks()
		if r.host.pendingRaises == 0 {
			r.host.raiseMode, r.host.raiseWaiter = queue.None, nil
		}
		t.markDirty(r)
	}
	for h := range v.AllHostLocks() {
		if h.Session == t.session {
			t.restoreHostLock(h)
		}
	}
	// The view still contains the raises that our pending Cancel commands will withdraw.
	for _, pending := range t.pendingCommands {
		if r := t.resources[pending.command.GetCancel().GetIno()]; r != nil && r.host.pendingRaises == 0 {
			r.host.raiseMode = queue.None
		}
	}

	for r := t.allResources.First(); r != nil; r = r.links.Next() {
		for c := range v.Recalls(r.ino, t.session) {
			t.applyRecall(c)
		}
	}

	t.rebuildTree()
	t.restoreArrivals()
	t.processChanges()

	// Complete the persistent grants and adoptions whose results were missed.
	for _, pending := range grants {
		for _, s := range pending.steps {
			s.resource.host.pendingLowers--
		}
		t.finishPersisting(pending, pending.grant.findResult(v, t.session))
		t.processChanges()
	}
}

// dropAppliedCommands removes the pending commands up to sequence number seq, which the state has
// already applied.
//
// It returns the commands that make a grant persistent, because the caller has to finish those
// grants. They are still counted in hostLock.pendingLowers, so the caller must also decrement those
// counts.
func (t *Table) dropAppliedCommands(seq uint64) (grants []pendingCommand) {
	for len(t.pendingCommands) > 0 && t.pendingCommands[0].command.Seq != 0 && t.pendingCommands[0].command.Seq <= seq {
		pending := t.pendingCommands[0]
		t.pendingCommands = t.pendingCommands[1:]
		if pending.grant != nil {
			grants = append(grants, pending)
			continue
		}

		for _, s := range pending.steps {
			if s.isNullRequest {
				s.resource.host.nullRequested = false
				continue
			}
			if s.setsRemovable {
				s.resource.recall.handleRemovableResult()
				continue
			}
			s.resource.host.pendingLowers--
			if s.isRaise {
				s.resource.host.pendingRaises--
			}
		}
	}
	return grants
}

// rebuildTree updates the tree of resources to match the state. It first moves resources to their
// current parents, and then removes the deleted ones from the leaves up.
func (t *Table) rebuildTree() {
	var known, missing []*resource
	for r := t.allResources.First(); r != nil; r = r.links.Next() {
		known = append(known, r)
	}

	for _, r := range known {
		var oldParent uint64
		if r.parent != nil {
			oldParent = r.parent.ino
		}
		parent, ok := t.cfg.Tree.Parent(r.ino)
		switch {
		case r.isRemoved:
		case !ok:
			missing = append(missing, r)
		case parent == 0 && oldParent != 0:
			t.unlinkResource(r)
		case parent != oldParent:
			move := state.Change{Ino: r.ino, Parent: oldParent, NewParent: parent}
			t.applyMoved(move)
			t.notifyMovedLocks(move)
		}
		r.ephemeral = ok && t.cfg.Tree.Ephemeral(r.ino)
	}

	slices.SortStableFunc(missing, func(a, b *resource) int { return b.depth() - a.depth() })
	for _, r := range missing {
		if !r.isRemoved {
			t.applyRemoved(state.Change{Ino: r.ino})
		}
	}
}

// restoreHostLock copies one of this session's host locks from the state into the table.
func (t *Table) restoreHostLock(h state.HostLock) {
	r := t.findResource(h.Ino)
	if r == nil {
		return
	}
	r.host.mode = h.Mode
	r.recall.removable = r.recall.removable || h.Removable
	if h.GrantSeq != r.host.grantSeq {
		r.host.recordRaise(h.GrantSeq)
		t.removeIdle(r) // restart its idle time
		if h.Mode != queue.None {
			t.noteNeed(r, h.Mode, t.now)
		}
		r.recall.usedElsewhere = true
	}
	if r.host.pendingRaises == 0 && h.Wanted != queue.None {
		r.host.raiseMode = h.Wanted
		r.host.raiseIsTryLock = h.IsTryLock
		r.host.raiseIsConversion = h.Convert
	}
	t.markDirty(r)
}
