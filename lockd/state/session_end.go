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

// endStage says how far the end of a session has come.
type endStage uint8

const (
	stageAlive   endStage = iota
	stageProtect          // waits end, values become invalid, lock delays begin
	stageLeave            // persistent locks become orphan locks
	stageRelease          // all else ends
	stageCount
)

// sessionEnd is the progress of the end of a session.
type sessionEnd struct {
	stage    endStage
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
		s.spend(steps)
		s.dropSession(x.ID, reason)
		return
	}
	x.end = sessionEnd{stage: stageProtect, reason: reason}
	s.cur.endingSessions.Set(x.ID, struct{}{})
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
		s.refuseTriesFor(p)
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
		if s.cur.IsKeeper(ino, session) {
			s.dropKeeper(ino, session)
		}
	}
}

// forgetSession takes a session out of the list.
func (s *State) forgetSession(session uint64) {
	x, _ := s.cur.sessions.Delete(session)
	s.cur.endingSessions.Delete(session)
	if request := (sessionRequest{x.Host, x.Nonce}); s.sessionIDs[request] == session {
		delete(s.sessionIDs, request)
	}
}

// continueSessionEnds goes on with the ends of sessions while the entry has steps.
func (s *State) continueSessionEnds() {
	for s.cur.endingSessions.Len() > 0 && s.hasSteps() {
		x := s.writableSession(s.cur.endingSessions.FirstKey())
		s.spend(stepChange)
		switch ino := s.sessionIndex.nextNode(x.ID, x.end.nextNode); {
		case ino != 0:
			x.end.nextNode = ino
			if s.continueStage(x, ino) {
				x.end.nextNode++
			}
		case x.end.stage < stageRelease:
			x.end.stage, x.end.nextNode = x.end.stage+1, 0
		default:
			s.forgetSession(x.ID)
		}
	}
}

// continueStage makes one change at a node of a session that ends, and reports whether the stage is
// complete there. A node may have any number of persistent locks and reports.
func (s *State) continueStage(x *session, ino uint64) (isComplete bool) {
	switch x.end.stage {
	case stageProtect:
		s.withdrawWait(ino, x.ID)
		if c := s.protectResource(ino, x.ID, x.end.reason); c != nil {
			s.storeContended(ino, c)
		}
	case stageLeave:
		if p := s.cur.firstPersistentLock(ino, x.ID); p != nil {
			s.leavePersistentLock(p.PersistentKey)
			return false
		}
		s.spend(stepLookup - stepChange)
	default:
		if r := s.cur.firstReport(ino, x.ID); r != nil {
			s.dropReport(r.ReportKey)
			return false
		}
		s.dropSessionLock(ino, x.ID, ReasonLeft) // stageProtect has done what the reason demands
		s.dropFileRanges(ino, x.ID)
		if s.cur.IsKeeper(ino, x.ID) {
			s.dropKeeper(ino, x.ID)
		}
	}
	return true
}
