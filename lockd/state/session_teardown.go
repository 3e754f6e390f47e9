package state

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A session ends in the entry that has the command. If it has too many locks for one entry, they
// end in the following ones. Until then they block requests as before, and the session can neither
// be renewed nor send commands. Each stage passes over all nodes of the session before the next
// begins:
//
//	EndSession ──► stageProtect ──► stageLeave ──► stageRelease ──► the session is forgotten
//
// So no lock passes to another host before all values are invalid and all lock delays have begun.
// And no directory passes on before the persistent locks below it have become orphan locks. If lock
// delays may reach the directories above, every session ends by these stages. A session with few
// locks passes all of them in one entry.

// teardownStage says how far the end of a session has come.
type teardownStage uint8

const (
	stageAlive   teardownStage = iota
	stageProtect               // waits end, values become invalid, lock delays begin
	stageOrphan                // persistent locks become orphan locks
	stageRelease               // all else ends
	stageCount
)

// sessionTeardown is the progress of the end of a session.
type sessionTeardown struct {
	stage    teardownStage
	reason   Reason
	nextNode uint64 // the stage is complete for all lower inode numbers
}

// endReasons maps the reasons in the log. checkCommand refuses all others.
var endReasons = [...]Reason{
	statepb.EndReason_EXPIRED: ReasonExpired,
	statepb.EndReason_LEAVE:   ReasonLeft,
	statepb.EndReason_RESTART: ReasonRestarted,
}

// endSession ends a session with all its locks and waits. Unless the host itself ended it, values
// that the session could write (PW, EX) become invalid and lock delays begin. A session that was
// renewed after RenewedIndex does not expire.
func (s *State) endSession(op *statepb.EndSession) {
	x := s.liveSession(op.Session)
	reason := endReasons[op.Reason]
	if x == nil || reason == ReasonExpired && x.Renewed > op.RenewedIndex {
		return
	}
	s.emit(Change{Kind: SessionEnded, Session: x.ID, Host: x.Host, Reason: reason})
	steps := stepChange * s.sessionIndex.useCount(x.ID)
	if !s.cur.BoundsEntryWork() || steps <= max(s.workSteps, 0) && !s.cur.mayDelayPaths() {
		s.spendSteps(steps)
		s.dropSession(x.ID, reason)
		return
	}
	x.teardown = sessionTeardown{stage: stageProtect, reason: reason}
	s.cur.closingSessions.Set(x.ID, struct{}{})
}

// dropSession removes a session and all that it has at once. Its persistent locks become orphan
// locks.
func (s *State) dropSession(session uint64, reason Reason) {
	s.forgetSession(session)
	inos := s.sessionIndex.nodes(session)
	s.changes = slices.Grow(s.changes, len(inos))
	var orphanLocks []*PersistentLock
	for _, ino := range inos {
		for p := s.cur.firstPersistentLock(ino, session); p != nil; p = s.cur.firstPersistentLock(ino, session) {
			orphanLocks = append(orphanLocks, s.makeOrphanLock(p.PersistentKey))
		}
	}
	for _, ino := range inos {
		s.dropSessionLock(ino, session, reason)
	}
	for _, p := range orphanLocks {
		s.refuseTryLocksFor(p)
	}
	for _, ino := range inos {
		s.dropFileRanges(ino, session)
	}
	for _, ino := range inos {
		for r := s.cur.firstReport(ino, session); r != nil; r = s.cur.firstReport(ino, session) {
			s.dropReport(r.ReportKey)
		}
	}
	for _, ino := range inos {
		if s.cur.IsRetainedBy(ino, session) {
			s.dropRetainingSession(ino, session)
		}
	}
}

// forgetSession takes a session out of the list.
func (s *State) forgetSession(session uint64) {
	x, _ := s.cur.sessions.Delete(session)
	s.cur.closingSessions.Delete(session)
	if request := (sessionRequest{x.Host, x.Nonce}); s.sessionIDs[request] == session {
		delete(s.sessionIDs, request)
	}
}

// continueTeardowns goes on with the ends of sessions while the entry has steps.
func (s *State) continueTeardowns() {
	for s.cur.closingSessions.Len() > 0 && s.hasSteps() {
		x := s.writableSession(s.cur.closingSessions.FirstKey())
		s.spendSteps(stepChange)
		switch ino := s.sessionIndex.nextNode(x.ID, x.teardown.nextNode); {
		case ino != 0:
			x.teardown.nextNode = ino
			if s.continueStage(x, ino) {
				x.teardown.nextNode++
			}
		case x.teardown.stage < stageRelease:
			x.teardown.stage, x.teardown.nextNode = x.teardown.stage+1, 0
		default:
			s.forgetSession(x.ID)
		}
	}
}

// continueStage makes one change at a node of a session that ends, and reports whether the stage is
// complete there. A node may have any number of persistent locks and reports.
func (s *State) continueStage(x *sessionState, ino uint64) (isComplete bool) {
	switch x.teardown.stage {
	case stageProtect:
		s.withdrawWait(ino, x.ID)
		if c := s.invalidateAndDelay(ino, x.ID, x.teardown.reason); c != nil {
			s.storeContended(ino, c)
		}
	case stageOrphan:
		if p := s.cur.firstPersistentLock(ino, x.ID); p != nil {
			s.orphanPersistentLock(p.PersistentKey)
			return false
		}
		s.spendSteps(stepLookup - stepChange)
	default:
		if r := s.cur.firstReport(ino, x.ID); r != nil {
			s.dropReport(r.ReportKey)
			return false
		}
		s.dropSessionLock(ino, x.ID, ReasonLeft) // stageProtect has done what the reason demands
		s.dropFileRanges(ino, x.ID)
		if s.cur.IsRetainedBy(ino, x.ID) {
			s.dropRetainingSession(ino, x.ID)
		}
	}
	return true
}
