package table

import "github.com/lockfs/lockfs/lockd/queue"

// Pin suspends grants on a resource and its descendants while the caller removes or renames it:
// requests wait until Unpin. It returns false if any local lock in that subtree is held or waiting.
func (t *Table) Pin(ino uint64) bool {
	r := t.findResource(ino)
	if r == nil {
		return true // the node does not exist; the state will refuse the command
	}
	if t.isTreeInUse(r) {
		t.markDirty(r)
		t.processChanges()
		return false
	}
	t.addPin(r)
	return true
}

// PinHeld is like Pin for the file on which l is held. It returns false if the file has any other
// local lock or request.
func (t *Table) PinHeld(l *Lock) bool {
	r := l.resource
	if !l.IsHeld() || l.IsWaiting() || r.lockCount != 1 || r.adoptions > 0 {
		return false
	}
	t.addPin(r)
	return true
}

func (t *Table) addPin(r *resource) {
	r.pins++
	t.pinCount++
	t.stopGrants(r)
	t.processChanges()
}

// Unpin undoes one call to Pin. After the last one is undone, the table resumes granting locks on
// the resource and its descendants.
func (t *Table) Unpin(ino uint64) {
	r := t.resources[ino]
	if r == nil || r.pins == 0 {
		return
	}
	r.pins--
	t.pinCount--
	t.markTreeDirty(r)
	t.processChanges()
}

// isPinned reports whether Pin has suspended grants on r or on one of its ancestors.
func (t *Table) isPinned(r *resource) bool {
	for ; r != nil; r = r.parent {
		if r.pins > 0 {
			return true
		}
	}
	return false
}

// isTreeInUse reports whether any lock at r or below is held or waited for on this host.
func (t *Table) isTreeInUse(r *resource) bool {
	if r.lockCount > 0 || r.adoptions > 0 || !r.q.Empty() {
		return true
	}
	for c := r.firstChild; c != nil; c = c.nextSibling {
		if t.isTreeInUse(c) {
			return true
		}
	}
	return false
}

// stopGrants prevents any further grants on r and the resources below it. It sets each queue's
// ceiling, the strongest mode that the queue may grant, to None.
func (t *Table) stopGrants(r *resource) {
	r.q.SetCeiling(queue.None) // lowering the ceiling cannot grant anything
	t.markDirty(r)
	for c := r.firstChild; c != nil; c = c.nextSibling {
		t.stopGrants(c)
	}
}

// markTreeDirty makes processChanges reconsider the host locks of r and all its descendants.
func (t *Table) markTreeDirty(r *resource) {
	t.markDirty(r)
	for c := r.firstChild; c != nil; c = c.nextSibling {
		t.markTreeDirty(c)
	}
}
