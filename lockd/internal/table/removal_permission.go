package table

import "github.com/lockfs/lockfs/lockd/state/statepb"

// A host that wants to remove a file in the mount view posix asks the hosts that have it locked:
//
//	Recall (Try, Unlinked) ─┬─ all locks here outlive the name ──► SetRemovable ──► it is removed
//	                        └─ a lock stands for the name ───────► InUse
//
// After SetRemovable this host grants nothing on the file, because the next lock may stand for the
// name. When a request needs a grant, the host first takes the permission back.

// outlivesName reports whether all locks that are held of a resource go on if its file is removed.
func (r *resource) outlivesName() bool {
	for l := range r.q.Holders() {
		if !l.OutlivesName {
			return false
		}
	}
	return r.adoptions == 0
}

// permitRemoval lets other hosts remove the name of a file that is locked here.
func (t *Table) permitRemoval(r *resource) {
	if r.recall.removable && !r.recall.isRevokingRemovable && r.recall.pendingRemovable > 0 {
		return // the command is under way
	}
	t.proposeRemovable(r, true)
	r.q.SetCeiling(t.ceilingOf(r)) // grants nothing: the ceiling falls
	t.markDirty(r)
}

// revokeRemovable ends the permission to remove a file, if a request waits for nothing else.
func (t *Table) revokeRemovable(r *resource) {
	if !r.recall.removable || r.recall.pendingRemovable > 0 {
		return
	}
	for e := range r.q.WaitingEntries() {
		if r.host.effectiveMode().Covers(e.Wanted) && !t.isBlockedHere(e.Holder, r) {
			t.proposeRemovable(r, false)
			return
		}
	}
}

func (t *Table) proposeRemovable(r *resource, removable bool) {
	r.recall.noteRemovable(removable)
	op := &statepb.SetRemovable{Ino: r.ino, Removable: removable}
	t.propose(pendingCommand{
		command: &statepb.Command{Op: &statepb.Command_SetRemovable{SetRemovable: op}},
		steps:   []commandStep{{resource: r, setsRemovable: true}},
	})
}

// noteRemovable follows the proposal of a SetRemovable. The permission begins with the proposal,
// and ends with the answer.
func (s *recallState) noteRemovable(removable bool) {
	s.removable, s.isRevokingRemovable = true, !removable
	s.pendingRemovable++
}

// handleRemovableResult follows the answer to a SetRemovable. The host grants locks again once the last
// one took the permission back.
func (s *recallState) handleRemovableResult() {
	s.pendingRemovable--
	if s.pendingRemovable == 0 && s.isRevokingRemovable {
		s.removable, s.isRevokingRemovable = false, false
	}
}
