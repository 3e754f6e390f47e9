package sim

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In a third of the runs, some locks are persistent. Processes orphan, adopt and revoke them.

// randomPersistence occasionally returns the Persistent flag, if this run uses persistent locks.
func (h *host) randomPersistence() queue.Flags {
	if h.s.seed%3 == 1 && h.s.chance(0.2) {
		return queue.Persistent
	}
	return 0
}

// leave closes the descriptor of a persistent lock, which makes it an orphan.
func (k *lock) leave() {
	h := k.proc.h
	h.s.tracef("%s: %v leaves %v", h.name, k, k.Mode)
	substitute := &lock{proc: k.proc, name: k.name + "(left)", ended: true, job: k.job}
	substitute.Ino, substitute.User = k.Ino, substitute
	h.table.MakeOrphan(&k.Lock, &substitute.Lock)
	if substitute.IsBecomingOrphan() {
		h.s.LeftLate++
	}
}

// orphanLocks returns the orphan locks of a view.
func orphanLocks(v *state.View) []*state.PersistentLock {
	return slices.DeleteFunc(slices.Collect(v.AllPersistentLocks()), func(p *state.PersistentLock) bool { return !p.IsOrphan() })
}

// endOrphanLock adopts or revokes one of the orphan locks.
func (p *proc) endOrphanLock(orphans []*state.PersistentLock) {
	h := p.h
	orphan := orphans[h.s.rng.IntN(len(orphans))]
	k, flags := &lock{proc: p, name: "adopted", isAdopted: true}, h.randomPersistence()
	switch {
	case orphan.Key() != 0 && p.mayReclaim(orphan):
		k.job, flags = h.s.jobs[orphan.Key()-1], queue.Persistent
	case orphan.Key() != 0, orphan.IsHold() && h.s.chance(0.98):
		return
	case h.s.chance(0.2):
		p.propose(revokeCommand(orphan), nil)
		return
	}
	k.Ino, k.PID, k.UID, k.User, k.OutlivesName = orphan.Ino, uint32(p.owner), p.uid(), k, p.isPosix
	h.s.tracef("%s: %v adopts %+v", h.name, k, *orphan)
	p.waitingLock = k
	h.table.Adopt(&k.Lock, orphan, flags)
}

func revokeCommand(p *state.PersistentLock) *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_RevokeOrphanLock{RevokeOrphanLock: &statepb.RevokeOrphanLock{Ino: p.Ino, OrphanId: p.ID}}}
}

// revokeLeftLocks periodically revokes orphan locks in the final phase of a run, as an operator
// would, so that all waiters can finish. Locks with hold options must expire on their own.
func (s *sim) revokeLeftLocks() {
	for _, h := range s.hosts {
		if !h.up || h.session == 0 || s.now < h.pausedUntil {
			continue
		}
		for _, p := range orphanLocks(h.view) {
			if p.Options == nil {
				h.propose(revokeCommand(p), nil)
				h.sendFrom(h.seq)
			}
		}
		for _, l := range slices.Collect(h.table.AllLocks()) {
			if l.IsBecomingOrphan() {
				l.User.(*lock).stopJob()
				h.tickIfDue()
				h.table.Release(l)
				h.flush()
			}
		}
	}
	s.schedule(200*ms, s.revokeLeftLocks)
}

// checkPersistence checks that a persistent lock is in the state by the time its process learns of
// the grant, and that no held lock conflicts with an orphan lock.
func (s *sim) checkPersistence(held heldLock) {
	k, v := held.lock, s.raft.view
	if k.IsPersistent() && !k.IsPersisting() {
		p := v.PersistentLock(state.PersistentKey{Ino: k.Ino, Session: k.proc.h.session, ID: uint64(k.Export().PersistentID)})
		if p == nil || !p.Mode.Covers(k.Mode) {
			s.failf("%v is persistent in %v, and the state has %+v", k, k.Mode, p)
		}
	}
	for _, orphan := range orphanLocks(v) {
		for _, ino := range v.Ancestors(nil, orphan.Ino) {
			if slices.Contains(v.Ancestors(nil, k.Ino), ino) && slices.Contains(held.path, ino) && !queue.Compatible(orphan.ModeAt(ino), k.modeAt(ino)) {
				s.failf("%v has %v beside the orphan lock %+v", k, k.Mode, *orphan)
			}
		}
	}
}
