package table

import "github.com/lockfs/lockfs/lockd/state/statepb"

// Before a host unlinks a file in the posix mount view, it asks the hosts that have the file locked
// for permission:
//
//	Recall (try-lock, Unlinked) ─┬─ all locks here outlive the name ──► SetRemovable ──► unlinked
//	                             └─ a lock protects the name ─────────► InUse
//
// After SetRemovable, this host grants nothing on the file, because the next lock might protect the
// name. When a request needs a grant, the host first revokes the permission.

// outlivesName reports whether every lock held on r would survive the unlinking of its file.
func (r *resource) outlivesName() bool {
	for l := range r.q.Holders() {
		if !l.OutlivesName {
			return false
		}
	}
	return r.adoptions == 0
}

// permitRemoval proposes a SetRemovable command, which lets other hosts unlink r's file even though
// this host has a lock on it. It is the response to a recall for an unlink if all local locks would
// survive the unlink.
func (t *Table) permitRemoval(r *resource) {
	if r.recall.removable && !r.recall.isRevokingRemovable && r.recall.pendingRemovable > 0 {
		return // already proposed
	}
	t.proposeRemovable(r, true)
	r.q.SetCeiling(t.ceilingOf(r)) // lowering the ceiling cannot grant anything
	t.markDirty(r)
}

// revokeRemovable withdraws the permission that permitRemoval gave other hosts to unlink r's file.
// The table grants nothing on the file while that permission is in effect. The permission is
// withdrawn only if a local request could otherwise be granted.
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

// noteRemovable records that a SetRemovable command was proposed. The command either permits other
// hosts to unlink the file, or revokes that permission.
//
// Local grants stop as soon as the permission is proposed, because a new lock might have to prevent
// the unlink. They resume only when a command that revokes the permission has been applied.
func (s *recallState) noteRemovable(removable bool) {
	s.removable, s.isRevokingRemovable = true, !removable
	s.pendingRemovable++
}

// handleRemovableResult records the result of a SetRemovable command. Local grants are suspended
// while other hosts may unlink the file. They resume if this was the last pending SetRemovable and
// it revoked the permission to unlink.
func (s *recallState) handleRemovableResult() {
	s.pendingRemovable--
	if s.pendingRemovable == 0 && s.isRevokingRemovable {
		s.removable, s.isRevokingRemovable = false, false
	}
}
