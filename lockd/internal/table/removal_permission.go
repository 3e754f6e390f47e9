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

// permitRemoval lets other hosts unlink r's file even though it is locked here. It is called when
// another host wants to unlink the file and every local lock allows that (see Lock.OutlivesName).
func (t *Table) permitRemoval(r *resource) {
	if r.recall.removable && !r.recall.isRevokingRemovable && r.recall.pendingRemovable > 0 {
		return // already proposed
	}
	t.proposeRemovable(r, true)
	r.q.SetCeiling(t.ceilingOf(r)) // lowering the ceiling cannot grant anything
	t.markDirty(r)
}

// revokeRemovable undoes permitRemoval if a local request is ready to be granted. The table cannot
// grant any lock on r while other hosts have permission to unlink the file.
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

// noteRemovable records that this host has proposed to give or revoke permission to unlink the
// file.
//
// Proposing to give permission stops local grants immediately, because the next lock might be one
// that forbids unlinking. Grants resume only once a revocation has been applied.
func (s *recallState) noteRemovable(removable bool) {
	s.removable, s.isRevokingRemovable = true, !removable
	s.pendingRemovable++
}

// handleRemovableResult records that a SetRemovable command has finished. Local grants resume once
// no such command is pending, provided that the last one revoked the permission to unlink the file.
func (s *recallState) handleRemovableResult() {
	s.pendingRemovable--
	if s.pendingRemovable == 0 && s.isRevokingRemovable {
		s.removable, s.isRevokingRemovable = false, false
	}
}
